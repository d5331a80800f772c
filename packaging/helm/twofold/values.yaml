# See docs/operating/kubernetes.md. Values marked "fixed" cannot be changed after installation.

# Required: an image built from packaging/Dockerfile, with a tag or digest.
image: ""
imagePullPolicy: IfNotPresent
# Names of Secrets.
imagePullSecrets: []

# Required: the Secret with the nodes' certificate, in the keys ca.crt, tls.crt and tls.key.
tlsSecret: ""
# Required: the Secret with the password of the SQL user root, in the key "password".
rootPasswordSecret: ""

# The DNS domain of the Kubernetes cluster (fixed).
clusterDomain: cluster.local
# How long a new management or data pod waits before it starts. Must exceed the cache time of cluster DNS.
dnsDelaySeconds: 35
# Buddies never share a value of this node label, and neither do management nodes.
topologyKey: kubernetes.io/hostname
# Spreads each node group, the management nodes and the API nodes over at least three availability zones.
spreadOverZones: false
priorityClassName: ""
podAnnotations: {}
logLevel: info
logFormat: text

# [cluster] settings; see `twofold config explain`. Sizes are under `data`.
settings:
  flush_ms: 100
  heartbeat_ms: 50
  lease_ms: 250
  failure_ms: 500
  epoch_ms: 20
  idle_transaction_ms: 60000
  # When commits are acknowledged: disk (the default) or memory.
  # durability: disk
  # The isolation level and lock waits of SQL: innodb (the default of new clusters) or twofold.
  # sql_profile: innodb
  # If these are given, they override sql_profile.
  # lock_wait_timeout_ms: 5000
  # repeatable_read: serializable

# For each kind of node, `cpu` is a request, and `memory` is both the request and the limit.
# Sizes are whole numbers of Mi, Gi or Ti. An empty storageClass selects the default class.
mgm:
  count: 3 # 1, 3 or 5 (fixed)
  cpu: 100m
  memory: 256Mi
  storage: 1Gi # fixed
  storageClass: "" # fixed
  nodeSelector: {}
  tolerations: []

data:
  groups: 1 # to change it later, see "Scale" in the manual
  replicas: 2 # data nodes per group (fixed)
  workers: 2
  cpu: 2
  memory: 3Gi
  dataMemory: 1Gi
  transactionMemory: 512Mi
  snapshotMemory: 256Mi
  redoBytes: 1Gi
  changeRetention: 1Gi
  storage: 10Gi # fixed
  storageClass: "" # fixed
  nodeSelector: {}
  tolerations: []

api:
  count: 2 # to change it later, see "Scale" in the manual
  threads: 2
  cpu: 1
  memory: 1Gi
  queryMemory: 64Mi
  # Temporary files of large queries, on the host's ephemeral storage.
  spillLimit: 8Gi
  # Reject clients that connect without TLS.
  requireTls: true
  # Serve the Redis protocol on port 6379, and the HTTP/JSON API on port 4406.
  redis: false
  http: false
  # Host names that HTTP clients use, besides those of the Service.
  httpHosts: []
  # The durability of each protocol's clients, unless they choose one: for example {redis: memory, memcached: memory}.
  # The keys are sql, grpc, http, redis and memcached. Without one, the tables and the cluster decide.
  durability: {}
  nodeSelector: {}
  tolerations: []

# Makes the first data node of each group a combined node, with frontends that are configured under `api`.
# The API pods remain, for failover. To change it later, see "Combined nodes" in the manual.
combined:
  enabled: false
  # These replace data.cpu and data.memory, for all data pods.
  cpu: 3
  memory: 5Gi
  # The Service RELEASE-combined, which leads to the combined nodes.
  service:
    type: ClusterIP
    annotations: {}

# The Service for clients of all protocols.
service:
  type: ClusterIP
  annotations: {}
