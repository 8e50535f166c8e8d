# docs/guides/kubernetes.md explains how to use these values.

image:
  repository: "" # required: the image that you have pushed, such as registry.example.com/walrusmq
  tag: "latest" # in quotes. Give each build its own tag: a machine doesn't pull a tag that it has already
  digest: "" # wins over the tag
  pullPolicy: IfNotPresent
  pullSecrets: [] # names of Secrets

# 1, or 3 and more. When you lower it, a hook first moves the records to the pods that stay.
replicaCount: 3

persistence:
  size: 10Gi
  storageClass: "" # empty: the default class. "-": no class

resources:
  requests: {cpu: 250m, memory: 256Mi}
  limits: {memory: 1Gi}

# Any setting of docs/reference/settings.md, such as `log.retention.ms: 30d`. A change restarts the pods one by one.
config:
  num.partitions: 3
extraEnvVars: [] # as in a container's `env`
extraEnvVarsSecret: "" # a Secret whose keys become variables
extraVolumes: []
extraVolumeMounts: []

provisioning:
  # These are created or updated after each install and upgrade, and never deleted. Only the name is required.
  # - {name: orders, partitions: 6, replicationFactor: 3, config: {retention.ms: 30d}}
  topics: []

# The secret with which nodes authenticate each other.
clusterSecret:
  existingSecret: "" # has the key cluster-secret. Empty: it is generated
  previousSecret: "" # while you change existingSecret: the name of the Secret that was used before

# Logins with SCRAM or PLAIN. The chart creates the first user, and its hooks log in as that user.
auth:
  enabled: false
  username: admin
  existingSecret: "" # has the key password. Empty: it is generated

# TLS for clients, between nodes, and for the overview page, the metrics and the registry.
tls:
  enabled: false
  existingSecret: "" # has the keys tls.crt, tls.key and ca.crt. Empty: a CA and a certificate are generated
  betweenNodes: false # TLS between nodes, even if enabled is false
  allowPlaintextNodes: false # while you turn TLS between nodes on or off
  extraHosts: [] # further names or IP addresses for the generated certificate

schemaRegistry:
  enabled: false # on port 8081

objectStore:
  enabled: false
  url: "" # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX
  endpoint: ""
  region: ""
  account: "" # for az://: the name of the storage account
  existingSecret: "" # has the keys access-key (not for gs://, or with account) and secret-key. Empty: the pod's own identity is used

# One Service in front of the gateways, for clients outside Kubernetes. It needs auth.enabled, or loadBalancerSourceRanges.
externalAccess:
  enabled: false
  host: "" # the name or IP address that those clients dial
  service:
    type: LoadBalancer # or NodePort, or ClusterIP behind your own TCP proxy
    port: 9095
    nodePort: 30095 # only for NodePort
    annotations: {}
    loadBalancerSourceRanges: []

# An Ingress for the overview page. It needs auth.enabled and tlsSecret.
ingress:
  enabled: false
  host: "" # required: the name that browsers use
  path: / # or one such as /kafka. The Ingress needn't rewrite it
  className: "" # empty: the default class
  tlsSecret: "" # a Secret with a certificate for host
  allowPlaintext: false # true: do without tlsSecret, as when your controller adds TLS by itself
  annotations: {}

metrics:
  # These two need the Prometheus Operator. The labels are those by which your Prometheus selects them.
  serviceMonitor: {enabled: false, interval: 15s, labels: {}}
  prometheusRule: {enabled: false, labels: {}}
  # A ConfigMap for Grafana's sidecar.
  dashboards: {enabled: false, labels: {grafana_dashboard: "1"}}

# A pod normally stops within seconds. It uses this time only while the cluster can't do without it.
terminationGracePeriodSeconds: 600
updateStrategy:
  type: RollingUpdate # with OnDelete, a pod is updated only when you delete it

serviceAccount:
  create: true
  name: ""
  annotations: {}
rbac:
  # Before Kubernetes 1.35, a pod needs a ClusterRole to read its machine's zone.
  create: true

podAnnotations: {}
podLabels: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
nodeSelector: {}
tolerations: []
affinity: {}
minZones: 0 # with 3, the first three pods wait rather than share a zone, where their volumes would keep them for good
topologySpreadConstraints: [] # empty: pods spread over machines and zones
priorityClassName: ""

nameOverride: ""
fullnameOverride: ""
selectorLabelsOverride: {} # for an existing StatefulSet, whose selector can't change
clusterDomain: cluster.local
