# The cluster of docker-compose.yml for Sentinel clients (docs/discovery.md). They find the master "mymaster" on ports
# 7031 to 7036. Ports 7041 to 7046 are replica ports. This file cannot be combined with those for TLS and strong mode.
#
#   docker compose -f docker-compose.yml -f docker-compose.discovery.yml up -d --build
#   redis-cli -p 7031 SENTINEL GET-MASTER-ADDR-BY-NAME mymaster
#   docker compose -f docker-compose.yml -f docker-compose.discovery.yml down -v
version: "3.8"

services:
  node1:
    environment: {VALKEY_EXTRA_FLAGS: --discovery-port 7031 --gateway-replica-port 7041}
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7031:7031", "${OURO_PUBLISH:-127.0.0.1}:7041:7041"]
  node2:
    environment: {VALKEY_EXTRA_FLAGS: --discovery-port 7032 --gateway-replica-port 7042}
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7032:7032", "${OURO_PUBLISH:-127.0.0.1}:7042:7042"]
  node3:
    environment: {VALKEY_EXTRA_FLAGS: --discovery-port 7033 --gateway-replica-port 7043}
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7033:7033", "${OURO_PUBLISH:-127.0.0.1}:7043:7043"]
  node4:
    environment: {VALKEY_EXTRA_FLAGS: --discovery-port 7034 --gateway-replica-port 7044}
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7034:7034", "${OURO_PUBLISH:-127.0.0.1}:7044:7044"]
  node5:
    environment: {VALKEY_EXTRA_FLAGS: --discovery-port 7035 --gateway-replica-port 7045}
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7035:7035", "${OURO_PUBLISH:-127.0.0.1}:7045:7045"]
  node6:
    environment: {VALKEY_EXTRA_FLAGS: --discovery-port 7036 --gateway-replica-port 7046}
    ports: ["${OURO_PUBLISH:-127.0.0.1}:7036:7036", "${OURO_PUBLISH:-127.0.0.1}:7046:7046"]
