# A server recognizes a reboot by the kernel's boot ID, so these nodes see the one in their volume instead.
version: "3.8"

x-node: &node
  cap_add: [SYS_ADMIN]
  security_opt: ["apparmor:unconfined"]
  entrypoint: [sh, -c, 'mount --bind /data/boot_id /proc/sys/kernel/random/boot_id && exec entrypoint "$$@"', sh]

services: {node1: *node, node2: *node, node3: *node, node4: *node, node5: *node, node6: *node}
