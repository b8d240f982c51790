# docs/kubernetes.md explains how to install and operate this chart.

# The image that the top-level Dockerfile builds. It defaults to ouro with the chart's appVersion as its tag.
image: ""
imagePullPolicy: ""
imagePullSecrets: []

# The chart uses imageRegistry (unless the image names a registry), imagePullSecrets, and storageClass or
# defaultStorageClass (unless a volume has its own class or exists already).
global: {}

# Objects are named RELEASE-ouro, or RELEASE-ALIAS if a parent chart has several aliases of this one. These replace the
# second part or the whole name. Names cannot change later, so set nameOverride=ouro before you add a second alias.
nameOverride: ""
fullnameOverride: ""

# "cluster", or "standalone" for one server without replicas. persistence.enabled, auth.enabled, the use of TLS and
# clusterDomain cannot change after the installation.
mode: cluster
# The number of masters. Changing it moves the keys while clients keep working.
shards: 3
# The number of replicas of each master.
replicas: 1
# A failover needs three pods. Set this to install one shard with one replica anyway.
# allowNoFailover: true
# Strong mode acknowledges a write only when a failover cannot lose it. It needs replicas and volumes. Without this value,
# a new cluster uses it if it has several shards or two replicas, and an existing one keeps its mode. false or "no" turns
# it off. true or "yes" turns it on, but a shard then waits for an operator if it may have lost writes.
# strong: false
# Sentinel clients can find the master "mymaster" on port 26379 of each pod, and of the Service if its type is ClusterIP.
discovery: false
# Port 6380 of the Service and of each pod rejects writes. With one shard, replicas answer its reads themselves.
replicaReads: false

# The secret with which the servers authenticate each other, and which lets them share users and settings. Set this to
# true to generate one, or to the name of a Secret whose key "secret" has at least 16 characters and no spaces.
clusterSecret: false
# How long the pods still accept the previous value after you change the Secret of clusterSecret or auth.secret.
rotationSeconds: 600

auth:
  # Set this to false to accept clients without a password.
  enabled: true
  # The password of the default user. If it is empty, the chart generates one. A number needs quotes or --set-string.
  password: ""
  # The name of a Secret with the key "password", which is used instead. Running pods follow its changes.
  secret: ""
  # The name of another such Secret, whose password is accepted too while you rotate it.
  alsoAccept: ""
  # The name of a Secret whose key "users.acl" has more users, as lines like "user app on >secret ~app:* +@all".
  # A pod reads it when it starts.
  usersSecret: ""

tls:
  # The name of a Secret with tls.crt, tls.key and ca.crt. All ports except the HTTP port then require TLS.
  secret: ""
  # The name of a Secret with ca.crt, if the first one lacks it. Only a standalone server without a backup needs no CA.
  # In a cluster, the certificate must allow client authentication, and the bus admits every certificate of this CA.
  caSecret: ""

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
  # The memory limit defaults to that of a server, because a restore needs it.
  resources: {}

metrics:
  # The name of a Secret with the keys "username" and "password". The chart then creates that user for Prometheus,
  # and a PodMonitor if the Prometheus Operator is installed.
  secret: ""
  # With TLS, a name in the servers' certificate. The default is that of the Service, NAME.NAMESPACE.svc. Prometheus
  # trusts the ca.crt of the TLS Secrets, or its own CAs if Helm finds that a standalone server's Secret has none.
  serverName: ""
  # The labels by which your Prometheus selects the PodMonitor.
  labels: {}

# The Service for plain clients.
service:
  type: ClusterIP
  nodePort: 0
  loadBalancerSourceRanges: []
  labels: {}
  annotations: {}

# Admits only this release's pods to the cluster bus.
networkPolicy: true
# Who else may reach the client and HTTP ports, as NetworkPolicy peers. Include Prometheus. An empty list admits everyone.
networkPolicyClients: []

# The resources of each server. Half of the memory limit is available for data.
resources:
  requests: {cpu: 100m, memory: 1Gi}
  limits: {memory: 1Gi}
# The resources of the join containers and the Jobs. They default to requests of 50m and 16Mi, and a limit of 256Mi.
toolResources: {}
# How long a server may take to stop, including its final save, before Kubernetes kills it. With 0, it has two minutes
# (three with a backup), plus one minute for each GiB of its memory limit.
terminationGracePeriodSeconds: 0

# More directives, in the format of redis.conf. Changing them restarts the pods one after another.
config: ""

# These go on all objects except volume claims, or on all pods.
commonLabels: {}
commonAnnotations: {}
podLabels: {}
podAnnotations: {}

# The pods run as user and group 6379. Set this to false if the platform assigns the IDs, as OpenShift does.
fixedUser: true
# These override single fields of the defaults, which meet the "restricted" Pod Security Standard.
podSecurityContext: {}
containerSecurityContext: {}
serviceAccountName: ""

# This adds to the rules that keep the pods of a shard apart. The backup and the Jobs use only its nodeAffinity.
affinity: {}
# These replace the constraint that spreads the servers over the nodes.
topologySpreadConstraints: []
priorityClassName: ""
nodeSelector: {}
tolerations: []

clusterDomain: cluster.local
# How long DNS servers and clients cache a pod's address. A replica is not ready before this time has passed.
dnsCacheSeconds: 30
