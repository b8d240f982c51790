# The cluster of docker-compose.yml with a sync for every write, so that even a power failure loses no acknowledged one. A
# shard stops instead of resuming with a possible loss (docs/strong.md). It can be combined with docker-compose.tls.yml.
#
#   docker compose -f docker-compose.yml -f docker-compose.strong.yml up -d --build
#   docker compose -f docker-compose.yml -f docker-compose.strong.yml down -v
version: "3.8"

# All nodes share one machine. With `appendfsync always`, the shards resume automatically even after it has crashed.
x-node: &node
  environment: {VALKEY_EXTRA_FLAGS: --strong yes --appendonly yes --appendfsync always}

services: {node1: *node, node2: *node, node3: *node, node4: *node, node5: *node, node6: *node}
