# docs/operating/kubernetes.md says how to use the chart.

# The image that packaging/docker/Dockerfile builds.
image: codis
imagePullSecrets: []

# The product's name. It cannot change after the installation.
product: codis-demo
groups: 2
# Replicas per group, besides the master.
replicas: 1
# Product settings: docs/reference/product-settings.md. One that you remove here gets its former value back.
settings:
  # A proxy that stops would send its clients to another pod, and some would never return to the Service.
  maint_notifications: false
# Redis settings that change without a restart, such as {notify-keyspace-events: Ex}. Only those that
# docs/using/config-and-info.md lists under CONFIG SET can be here. The others belong in `server`.
serverSettings: {}
# `placement` lists all placement rules, such as [{program: "*"}, {keys: "cart:<user>:*", tag: "<user>"}].
# Without it, the chart leaves the rules alone.

# `users` lists all users of the proxies: docs/reference/users.md. Without it, the chart leaves them alone.
# users:
#   - name: shop
#     rules: on ~shop:* +@all -@dangerous
#     passwords: [{secret: shop, key: password}]
#     requestsPerSecond: 10000    # also mbPerSecond and connections

backup:
  # `to: s3://BUCKET/PREFIX` or `to: file:///backups/NAME` sets the schedule, and `to: ""` ends it. Without `to`, the
  # chart leaves the schedule alone.
  every: 24h
  keep: 7d
  # Lets an upgrade set a `keep` that deletes backups at once.
  allowExpiry: false
  continuous: false
  # For S3. The Secret has AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. For a role, set meta.serviceAccountName.
  endpoint: ""
  region: ""
  existingSecret: ""
  # A claim that all members can write to at once. It is mounted at /backups.
  existingClaim: ""
  # A pod for `codis-admin backup restore`, with the servers' image and resources.
  restorePod: false

standby:
  # The members of a primary, as HOST:PORT. A product that is in no pair becomes its standby.
  primary: []
  # Where the primary reaches these members, if it cannot resolve the names of their pods.
  advertise: []
  # With TLS, at both sites: a Secret whose ca.crt is the CA of the other site.
  caSecret: ""

# Before Kubernetes 1.35, pods do not know their zone. With `lookUpZones: true`, Helm lists the nodes for them, which
# needs the permission. Without that value, Helm lists them only if it did so for the installed revision.

# A changed password restarts the members and proxies that use it. Their pods show its checksum, so choose long random
# passwords. Servers keep running: the Job `codis-passwords` changes theirs.
auth:
  # A Secret with the key `auth`, and optionally `auth-also`, `session-auth`, `viewer-auth` and `standby-auth`. It
  # replaces the passwords below.
  existingSecret: ""
  # Raise it after each change of that Secret, to put the change into effect.
  revision: 0
  # The password of servers, members and operators. If empty, it is generated once.
  product: ""
  # A password that servers and members also accept, while `product` is changed. The servers need Redis 6.2 or newer,
  # and neither `aclfile` nor `user default` in `server.config`.
  productAlso: ""
  # The password of applications. If empty, it is generated once.
  session: ""
  # The password of the web page's read-only login. If empty, there is no such login.
  viewer: ""
  # The password of the link between a primary and its standby, the same at both. If empty, it is `product`.
  standby: ""

tls:
  # TLS for applications, members and servers. It cannot change after the installation.
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt. If empty, they are generated once, and are valid for ten years.
  existingSecret: ""

monitoring:
  # Both need the Prometheus Operator.
  serviceMonitor: false
  alerts: false
  # The labels by which your Prometheus selects them.
  labels: {}

meta:
  # The id of the member in each pod. A member that has lost its volume needs a new one.
  ids: [1, 2, 3]
  # Whether the members must be spread evenly over the nodes: required or preferred. If empty, as server.antiAffinity.
  antiAffinity: ""
  # IPv4 and IPv6. Nodes whose kernel has no IPv6 need 0.0.0.0:18080.
  adminAddr: "[::]:18080"
  # More lines for meta.toml: docs/reference/member-settings.md.
  config: ""
  # A crashed master rejoins by itself only if two of its snapshots would fit here:
  # docs/operating/failover.md#saved-data.
  storage: 1Gi
  storageClass: ""
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 512Mi}
  nodeSelector: {}
  tolerations: []
  serviceAccountName: ""
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

proxy:
  count: 2
  # Each shard uses one core.
  shards: 2
  # More lines for proxy.toml: docs/reference/proxy-settings.md.
  config: ""
  serviceType: ClusterIP
  # How long a proxy serves after its pod is terminated, while new clients go to other proxies.
  drainSeconds: 10
  # RuntimeDefault forbids io_uring, so the proxy uses epoll.
  seccompProfile: {type: RuntimeDefault}
  resources:
    requests: {cpu: "2", memory: 512Mi}
    limits: {memory: 2Gi}
  nodeSelector: {}
  tolerations: []
  serviceAccountName: ""
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

server:
  image: docker.io/valkey/valkey:9.1
  # valkey or redis: the image has PROGRAM-server and PROGRAM-cli.
  program: valkey
  # Below the container's limit, because snapshots and buffers need memory too.
  maxmemory: 2gb
  # What a full server does, such as allkeys-lru.
  maxmemoryPolicy: noeviction
  # snapshots, appendonly (with snapshots), or none: docs/operating/caches-and-persistence.md.
  persistence: snapshots
  # More lines for the servers' configuration. They override the three values above.
  config: ""
  # Lets an upgrade restart a server that its group cannot do without, as with `replicas: 0`. Requests fail meanwhile.
  allowDowntime: false
  # Lets an upgrade leave less memory than the keys need, if the servers evict.
  allowEviction: false
  # Lets an upgrade separate keys that are used together, so that their requests are refused.
  allowSeparation: false
  # Lets an upgrade move a whole database without the data of modules that is in no key.
  allowModuleLoss: false
  # Whether the servers of a group must be on different nodes: required or preferred.
  antiAffinity: required
  storage: 10Gi
  storageClass: ""
  resources:
    requests: {cpu: "1", memory: 4Gi}
    limits: {memory: 4Gi}
  nodeSelector: {}
  tolerations: []
  serviceAccountName: ""
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
