# No image is published: build deploy/container/Containerfile, and push it to a registry of yours.
image:
  repository: signpost
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# The replicas have the numbers firstReplica, firstReplica + 1, and so on, and so have their pods.
# These three values restart no pod. Change them only as deploy/CONTAINERS.md says: the cluster must be told, too.
replicas: 3
firstReplica: 1
# true: a pod with an empty volume waits to be added to the cluster. false: it bootstraps one.
join: false

# A guard against wrong addresses. It cannot be changed later.
clusterId: production
# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local

# Further options of `signpost namesrv`, such as `lease-ttl: 60s` or `peer-tls: tls`.
# Do not change the ports: probes, Services and peers use the default ones.
options:
  log-format: json

# A Secret with ca.crt, secrets.key, and N.crt and N.key for each replica N. Empty: no TLS.
tlsSecret: ""

# Kubernetes does not let an upgrade change these two values.
storage:
  size: 1Gi
  # Empty: the default class. Each write waits for a sync of two volumes, so choose a fast one.
  className: ""

resources:
  requests:
    cpu: 250m
    memory: 512Mi

# true: two replicas never share a node. false: they do if there are too few nodes.
separateNodes: true
# Lets only the replicas reach port 7876, if the cluster's network enforces policies.
networkPolicy: true

podAnnotations: {}
nodeSelector: {}
tolerations: []
