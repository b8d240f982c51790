# A six-node cluster (three masters and three replicas) for clients on this machine. The commands work with
# `docker compose` and with `docker-compose` 1.29.
#
#   docker compose up -d --build      Starts the cluster and returns when it is ready.
#   redis-cli -c -p 7001              Connects to it. Any cluster client works with 127.0.0.1:7001.
#   http://127.0.0.1:7101/            The web page of node 1. Nodes 2 to 6 use ports 7102 to 7106.
#   docker compose restart            Restarts the cluster with its data.
#   docker compose down -v            Removes the cluster and its data.
#
# The nodes have fixed addresses in their own network, so nodes.conf stays valid across restarts. Clients are redirected
# to OURO_ANNOUNCE (127.0.0.1) and the node's port, which is published under the same number. For clients on other
# machines, set OURO_ANNOUNCE to this machine's name and OURO_PUBLISH to 0.0.0.0, and give the nodes a password. The web
# pages are always published on loopback only.
version: "3.8"

x-node: &node
  image: ${OURO_IMAGE:-ouro}
  build: {context: ., args: {BASE: "${OURO_BASE:-debian:bookworm-slim}", BUILD_OPTIONS: "${OURO_BUILD_OPTIONS:-}"}}
  restart: unless-stopped
  healthcheck: {test: ["CMD", "healthy"], interval: 2s, timeout: 10s, start_period: 60s, retries: 15}

# DOCTOR checks that do not apply to a test cluster. A node cannot see that its ports are published on loopback only, so
# open-door is ignored as well. Setting OURO_PUBLISH replaces that word, which turns the check back on.
x-ignored: &ignored io-backend one-is-enough ${OURO_PUBLISH:-open-door}

services:
  node1:
    <<: *node
    command: ["/etc/ouro/cluster.conf", "--port", "7001", "--http-port", "7101", "--ignore-warnings", *ignored,
              "--cluster-announce-hostname", "${OURO_ANNOUNCE:-127.0.0.1}"]
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7001:7001", "127.0.0.1:7101:7101"]
    networks: {cluster: {ipv4_address: "${OURO_NET:-172.30.77}.11"}}
    volumes: ["node1:/data"]
  node2:
    <<: *node
    command: ["/etc/ouro/cluster.conf", "--port", "7002", "--http-port", "7102", "--ignore-warnings", *ignored,
              "--cluster-announce-hostname", "${OURO_ANNOUNCE:-127.0.0.1}"]
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7002:7002", "127.0.0.1:7102:7102"]
    networks: {cluster: {ipv4_address: "${OURO_NET:-172.30.77}.12"}}
    volumes: ["node2:/data"]
  node3:
    <<: *node
    command: ["/etc/ouro/cluster.conf", "--port", "7003", "--http-port", "7103", "--ignore-warnings", *ignored,
              "--cluster-announce-hostname", "${OURO_ANNOUNCE:-127.0.0.1}"]
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7003:7003", "127.0.0.1:7103:7103"]
    networks: {cluster: {ipv4_address: "${OURO_NET:-172.30.77}.13"}}
    volumes: ["node3:/data"]
  node4:
    <<: *node
    command: ["/etc/ouro/cluster.conf", "--port", "7004", "--http-port", "7104", "--ignore-warnings", *ignored,
              "--cluster-announce-hostname", "${OURO_ANNOUNCE:-127.0.0.1}"]
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7004:7004", "127.0.0.1:7104:7104"]
    networks: {cluster: {ipv4_address: "${OURO_NET:-172.30.77}.14"}}
    volumes: ["node4:/data"]
  node5:
    <<: *node
    command: ["/etc/ouro/cluster.conf", "--port", "7005", "--http-port", "7105", "--ignore-warnings", *ignored,
              "--cluster-announce-hostname", "${OURO_ANNOUNCE:-127.0.0.1}"]
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7005:7005", "127.0.0.1:7105:7105"]
    networks: {cluster: {ipv4_address: "${OURO_NET:-172.30.77}.15"}}
    volumes: ["node5:/data"]
  node6:
    <<: *node
    command: ["/etc/ouro/cluster.conf", "--port", "7006", "--http-port", "7106", "--ignore-warnings", *ignored,
              "--cluster-announce-hostname", "${OURO_ANNOUNCE:-127.0.0.1}"]
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7006:7006", "127.0.0.1:7106:7106"]
    networks: {cluster: {ipv4_address: "${OURO_NET:-172.30.77}.16"}}
    volumes: ["node6:/data"]

  # Creates the cluster if the nodes are empty, and becomes healthy when the cluster is complete.
  cluster:
    image: ${OURO_IMAGE:-ouro}
    init: true
    restart: unless-stopped
    depends_on: [node1, node2, node3, node4, node5, node6]
    networks: [cluster]
    environment:
      NODES: >-
        ${OURO_NET:-172.30.77}.11:7001
        ${OURO_NET:-172.30.77}.12:7002
        ${OURO_NET:-172.30.77}.13:7003
        ${OURO_NET:-172.30.77}.14:7004
        ${OURO_NET:-172.30.77}.15:7005
        ${OURO_NET:-172.30.77}.16:7006
    command: ["sh", "-c", "rm -f /tmp/made && ouro-slots create $$NODES --wait 120 && touch /tmp/made && exec sleep infinity"]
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
