# A six-node cluster (three masters and three replicas) for clients on this machine. The commands work with
# `docker compose` and with `docker-compose` 1.29.
#
#   docker compose up -d --build      Starts the cluster and returns when it is ready.
#   redis-cli -c -p 7001              Connects to it. Any cluster client works with 127.0.0.1:7001.
#   redis-cli -p 7011                 Connects to it as if it were one server. The gateway ports are 7011 to 7016.
#   http://127.0.0.1:7021/            The web page of node 1. Nodes 2 to 6 use ports 7022 to 7026.
#   docker compose restart            Restarts the cluster with its data.
#   docker compose down -v            Removes the cluster and its data.
#
# A new cluster has append-only files and runs in strong mode (docs/strong.md). Its volumes record that, so no setting here
# names it, and the volumes of an existing cluster keep their mode and their persistence.
#
# The nodes know each other by their service names, so the cluster survives a change of its IP addresses. The addresses
# are fixed only for volumes whose nodes.conf does not have the names yet. Clients are redirected to OURO_ANNOUNCE
# (127.0.0.1) and the node's port, which is published under the same number. For clients on other machines, set
# OURO_ANNOUNCE to this machine's name, OURO_PUBLISH to 0.0.0.0 and OURO_PASSWORD to a password. The web pages are
# always published on loopback only.
version: "3.8"

x-node: &node
  image: ${OURO_IMAGE:-ouro}
  build: {context: ., args: {BASE: "${OURO_BASE:-debian:bookworm-slim}", BUILD_OPTIONS: "${OURO_BUILD_OPTIONS:-}"}}
  restart: unless-stopped
  healthcheck: {test: ["CMD", "healthy"], interval: 2s, timeout: 10s, start_period: 60s, retries: 15}

# DOCTOR checks that do not apply to a test cluster. A node cannot see that its ports are published on loopback only, so
# open-door is ignored as well. Setting OURO_PUBLISH replaces that word, which turns the check back on. The
# bus ports are never published.
x-ignored: &ignored io-backend one-is-enough open-bus ${OURO_PUBLISH:-open-door}

services:
  node1:
    <<: *node
    command: ["/etc/ouro/cluster.conf", "--port", "7001", "--http-port", "7021", "--ignore-warnings", *ignored,
              "--gateway-port", "7011",
              "--requirepass", "${OURO_PASSWORD:-}", "--masterauth", "${OURO_PASSWORD:-}",
              "--cluster-announce-ip", "node1", "--cluster-announce-hostname", "${OURO_ANNOUNCE:-127.0.0.1}"]
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7001:7001", "${OURO_PUBLISH:-127.0.0.1}:7011:7011",
            "127.0.0.1:7021:7021"]
    networks: {cluster: {ipv4_address: "${OURO_NET:-172.30.77}.11"}}
    volumes: ["node1:/data"]
  node2:
    <<: *node
    command: ["/etc/ouro/cluster.conf", "--port", "7002", "--http-port", "7022", "--ignore-warnings", *ignored,
              "--gateway-port", "7012",
              "--requirepass", "${OURO_PASSWORD:-}", "--masterauth", "${OURO_PASSWORD:-}",
              "--cluster-announce-ip", "node2", "--cluster-announce-hostname", "${OURO_ANNOUNCE:-127.0.0.1}"]
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7002:7002", "${OURO_PUBLISH:-127.0.0.1}:7012:7012",
            "127.0.0.1:7022:7022"]
    networks: {cluster: {ipv4_address: "${OURO_NET:-172.30.77}.12"}}
    volumes: ["node2:/data"]
  node3:
    <<: *node
    command: ["/etc/ouro/cluster.conf", "--port", "7003", "--http-port", "7023", "--ignore-warnings", *ignored,
              "--gateway-port", "7013",
              "--requirepass", "${OURO_PASSWORD:-}", "--masterauth", "${OURO_PASSWORD:-}",
              "--cluster-announce-ip", "node3", "--cluster-announce-hostname", "${OURO_ANNOUNCE:-127.0.0.1}"]
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7003:7003", "${OURO_PUBLISH:-127.0.0.1}:7013:7013",
            "127.0.0.1:7023:7023"]
    networks: {cluster: {ipv4_address: "${OURO_NET:-172.30.77}.13"}}
    volumes: ["node3:/data"]
  node4:
    <<: *node
    command: ["/etc/ouro/cluster.conf", "--port", "7004", "--http-port", "7024", "--ignore-warnings", *ignored,
              "--gateway-port", "7014",
              "--requirepass", "${OURO_PASSWORD:-}", "--masterauth", "${OURO_PASSWORD:-}",
              "--cluster-announce-ip", "node4", "--cluster-announce-hostname", "${OURO_ANNOUNCE:-127.0.0.1}"]
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7004:7004", "${OURO_PUBLISH:-127.0.0.1}:7014:7014",
            "127.0.0.1:7024:7024"]
    networks: {cluster: {ipv4_address: "${OURO_NET:-172.30.77}.14"}}
    volumes: ["node4:/data"]
  node5:
    <<: *node
    command: ["/etc/ouro/cluster.conf", "--port", "7005", "--http-port", "7025", "--ignore-warnings", *ignored,
              "--gateway-port", "7015",
              "--requirepass", "${OURO_PASSWORD:-}", "--masterauth", "${OURO_PASSWORD:-}",
              "--cluster-announce-ip", "node5", "--cluster-announce-hostname", "${OURO_ANNOUNCE:-127.0.0.1}"]
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7005:7005", "${OURO_PUBLISH:-127.0.0.1}:7015:7015",
            "127.0.0.1:7025:7025"]
    networks: {cluster: {ipv4_address: "${OURO_NET:-172.30.77}.15"}}
    volumes: ["node5:/data"]
  node6:
    <<: *node
    command: ["/etc/ouro/cluster.conf", "--port", "7006", "--http-port", "7026", "--ignore-warnings", *ignored,
              "--gateway-port", "7016",
              "--requirepass", "${OURO_PASSWORD:-}", "--masterauth", "${OURO_PASSWORD:-}",
              "--cluster-announce-ip", "node6", "--cluster-announce-hostname", "${OURO_ANNOUNCE:-127.0.0.1}"]
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7006:7006", "${OURO_PUBLISH:-127.0.0.1}:7016:7016",
            "127.0.0.1:7026:7026"]
    networks: {cluster: {ipv4_address: "${OURO_NET:-172.30.77}.16"}}
    volumes: ["node6:/data"]

  # Creates the cluster if the nodes are empty, or brings back a node that has lost its volume, and then becomes healthy.
  # With --within 100, slots that you have moved stay where they are.
  cluster:
    image: ${OURO_IMAGE:-ouro}
    init: true
    restart: unless-stopped
    depends_on: [node1, node2, node3, node4, node5, node6]
    networks: [cluster]
    environment:
      SHARDS: node1:7001,node4:7004 node2:7002,node5:7005 node3:7003,node6:7006
      REDISCLI_AUTH: ${OURO_PASSWORD:-}
    command:
      - sh
      - -c
      - rm -f /tmp/made && ouro-slots ensure $$SHARDS --wait 120 --within 100 && touch /tmp/made && exec sleep infinity
    healthcheck: {test: ["CMD", "test", "-f", "/tmp/made"], interval: 2s, timeout: 3s, retries: 90}

  # Its dependency makes `up -d` wait for the cluster. Compose 1.29 has no --wait option.
  ready:
    image: ${OURO_IMAGE:-ouro}
    init: true
    depends_on: {cluster: {condition: service_healthy}}
    network_mode: none
    command: ["sleep", "infinity"]
    healthcheck: {test: ["CMD", "true"], interval: 2s}

networks:
  cluster: {ipam: {config: [{subnet: "${OURO_NET:-172.30.77}.0/24"}]}}

volumes: {node1: , node2: , node3: , node4: , node5: , node6: }
