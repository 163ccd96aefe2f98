# docs/run/kubernetes.md explains the chart. With these values it runs three nodes without TLS or logins.

# The beginning of the names of all objects. Empty: the name of the release. It cannot change.
name: ""

# Build it with config/container/Containerfile, and push it to a registry that the cluster can reach.
image:
  repository: localhost/vltava
  tag: latest
  pullPolicy: IfNotPresent
  pullSecrets: []

# Each pool is a StatefulSet. A node's id is its pool's firstId plus the index of its pod. Roles and firstId cannot
# change while a pool has pods. For split roles, give node 0 replicas and the other two some. You can add pools.
# A pool may have its own config, storage, resources, nodeSelector, tolerations, affinity and podAnnotations.
pools:
  node: {roles: [broker, controller], replicas: 3, firstId: 0}
  controller: {roles: [controller], replicas: 0, firstId: 100}
  broker: {roles: [broker], replicas: 0, firstId: 200}

# Settings of all nodes, as in server.properties. A change restarts them one by one. Quote numbers above 2^53.
# The chart sets log.flush.interval.messages=1, so acknowledged records survive a power failure of all nodes.
# Pass secrets in `env`, and refer to them here as ${env:NAME}.
config: {}
# Variables, volumes and mounts for the nodes, as in a pod. A setting can use a variable as ${env:NAME}.
env: []
volumes: []
volumeMounts: []

storage:
  # A larger size enlarges the claims, if their class allows that. They never get smaller, and are never deleted.
  size: 10Gi
  # Empty: the default class. It cannot change while a pool has pods.
  className: ""

resources:
  requests: {cpu: 100m, memory: 256Mi}

rack:
  # The source of broker.rack. pod: the pod's label, which Kubernetes 1.35 copies from its Node. node: the Node's label,
  # which needs a ClusterRole. none: no racks.
  from: pod
  label: topology.kubernetes.io/zone

# How strictly pods are spread over racks and machines: ScheduleAnyway or DoNotSchedule.
spread:
  racks: ScheduleAnyway
  machines: ScheduleAnyway
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# For the nodes' service account, such as the role of a cloud.
serviceAccountAnnotations: {}
clusterDomain: cluster.local

# Where the platform picks the user, as OpenShift does, set runAsUser and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# RollingUpdate: Kubernetes replaces the pods. OnDelete: a Job evicts them, each only while the cluster is healthy.
updateStrategy: RollingUpdate
minReadySeconds: 0
# A node that is told to stop serves on until stopping is safe, for at most this time less 45 s.
terminationGracePeriodSeconds: 300
disruptionBudgets: true

scaling:
  # After an upgrade, give their share to brokers with less than a quarter of the average number of replicas.
  fillNewBrokers: true
  # The most bytes a second that a broker sends and receives for moves. 0: no limit.
  throttle: 0
  # Empty a broker even if a rack then has more replicas of a partition than any rack had before.
  ignoreRacks: false

jobs:
  # How long a Job waits for one thing, such as a node. Moves of replicas have no limit.
  timeoutSeconds: 600
  # For example, to keep a service mesh's sidecar out, which would never end.
  podAnnotations: {}
  resources:
    requests: {cpu: 10m, memory: 32Mi}

# TLS on all ports but that of the metrics. A renewed certificate needs no restart.
tls:
  enabled: false
  # Either a Secret with tls.crt, tls.key and ca.crt, for *.NAMESPACE.svc and the names that clients use,
  secret: ""
  # or an issuer of cert-manager that fills in ca.crt, such as {name: my-ca, kind: ClusterIssuer}.
  issuerRef: {}
  # Further names for cert-manager's certificate.
  dnsNames: []

# Clients log in with SCRAM-SHA-512, and may do only what ACLs allow.
auth:
  enabled: false
  # Further principals that may do everything, such as User:admin.
  superUsers: []
  # Let the nodes send their password to each other in clear text, because tls.enabled is false.
  plaintextPasswords: false

# Users need auth.enabled. Each gets a password in the Secret NAME-user-USER, unless it names its own.
#   orders:
#     passwordSecret: {name: orders, key: password}
#     acls:
#       - {resource: topic, name: orders, operations: [Read, Write]}
#       - {resource: group, name: orders-, pattern: prefixed, operations: [Read]}
users: {}

# Topics are created and changed, but never deleted. Without replicas, a topic gets more as the cluster grows to three.
#   orders: {partitions: 6, replicas: 3, config: {retention.ms: 86400000}}
topics: {}

# A listener for clients outside Kubernetes, with a Service for each broker and one to begin with.
external:
  enabled: false
  # LoadBalancer, NodePort or TLSRoute.
  type: LoadBalancer
  # The name of each broker, with {id} or {pod}. Empty: the address of its load balancer, or of its Node.
  host: ""
  # The name that clients begin with, for the certificate and the TLSRoute.
  bootstrapHost: ""
  # The port of the load balancers, or of the gateway.
  port: 9094
  # NodePort: a broker's port is firstNodePort plus its id. 0: Kubernetes picks the ports.
  firstNodePort: 0
  bootstrapNodePort: 0
  # For each broker's Service, with {id}, {pod} and {host}, and for the one to begin with.
  annotations: {}
  bootstrapAnnotations: {}
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  # TLSRoute: the gateways, whose listeners must pass TLS through.
  parentRefs: []
  routeApiVersion: gateway.networking.k8s.io/v1alpha2
  # A Secret with tls.crt and tls.key for this listener alone, such as one of a public authority.
  tlsSecret: ""
  # Without auth.enabled, everybody who reaches the listener may do everything. This accepts that.
  allowAnonymous: false

# The console, at the Service NAME-console:8080.
console:
  enabled: false
  # Further names by which browsers reach it.
  hostNames: []
  # Accept passwords although tls.enabled is false.
  plaintextPasswords: false

# The schema registry, at the Service NAME-schemas:8081.
schemas:
  enabled: false
  # Serve records over HTTP on the same port.
  rest: false
  hostNames: []
  plaintextPasswords: false

# Only the release's own pods reach the ports between nodes.
networkPolicy:
  enabled: true
  # The peers that may reach the ports for clients, and the metrics, as in a NetworkPolicy's `from`. Empty: all.
  clients: []
  monitors: []

monitoring:
  # A PodMonitor and a PrometheusRule for Prometheus' operator, with the labels by which it selects them.
  podMonitor: false
  alerts: false
  labels: {}
  interval: 30s
  # ConfigMaps for Grafana's sidecar.
  dashboards: false
  dashboardLabels: {grafana_dashboard: "1"}
