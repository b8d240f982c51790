# docs/kubernetes.md explains how to install and operate this chart.

# The image that the top-level Dockerfile builds. It defaults to ouro with the chart's appVersion as its tag.
image: ""
imagePullSecrets: []

# "cluster", or "standalone" for one server without replicas. The mode, persistence.enabled, the use of TLS and
# clusterDomain cannot change after the installation.
mode: cluster
# The number of masters. Changing it moves the keys while clients keep working.
shards: 3
# The number of replicas of each master.
replicas: 1
# A failover needs a majority of three or more masters. Set this to install fewer shards with replicas anyway.
allowNoFailover: false
# Strong mode acknowledges a write only when a failover cannot lose it. It needs replicas and volumes.
strong: false

auth:
  # The name of a Secret with the key "password". If it is empty, the chart generates one.
  secret: ""
  # The name of another such Secret, whose password is accepted too while you rotate it.
  alsoAccept: ""

tls:
  # The name of a Secret with tls.crt, tls.key and ca.crt. All ports except the HTTP port then require TLS.
  secret: ""

persistence:
  # Without volumes, the cluster is a cache: it evicts keys, and a shard that loses all its pods restarts empty.
  enabled: true
  size: 8Gi
  storageClass: ""

# The continuous backup, which has a pod and a volume of its own.
backup:
  enabled: false
  keep: 7d
  size: 32Gi
  storageClass: ""

metrics:
  # The name of a Secret with the keys "username" and "password". The chart then creates that user for Prometheus,
  # and a PodMonitor if the Prometheus Operator is installed.
  secret: ""

# Admits only this release's pods to the cluster bus, which has no password.
networkPolicy: true

# The resources of each server. Half of the memory limit is available for data.
resources:
  requests: {cpu: 100m, memory: 1Gi}
  limits: {memory: 1Gi}

# More directives, in the format of redis.conf. Changing them restarts the pods one after another.
config: ""

nodeSelector: {}
tolerations: []
clusterDomain: cluster.local
