# docs/kubernetes.md explains how to use these values.

# The number of brokers. Change it with `helm upgrade`, which decommissions surplus brokers and deletes their volumes.
replicas: 3

image:
  repository: trunkline
  tag: ""                  # default: the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []          # for example [{name: registry}]

# The name of the cluster and its objects, which cannot be changed later. Default: the release's name.
fullnameOverride: ""
clusterDomain: cluster.local

# Kubernetes refuses changes to these after the installation.
storage:
  size: 20Gi
  className: ""            # default: the default storage class

# A broker sizes its caches and budgets by the memory limit.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 2Gi}

# The certificate that all brokers share. Without either value, cert-manager creates a CA for this cluster.
tls:
  existingSecret: ""       # has ca.crt, tls.crt and tls.key; cert-manager is then not needed
  issuerRef: {}            # a private issuer that fills in ca.crt, such as {kind: ClusterIssuer, name: corporate}

auth:
  # A Secret with the operator's token under the key "token", and with sha256: and its hexadecimal hash under "hash".
  # Default: the chart generates NAME-operator.
  existingSecret: ""

# Listeners besides the native one on port 7400, by name. An entry has these keys, and those of the broker's own
# `listeners` (tls, plaintext, logins and proxy_protocol_from):
#   protocol        native, kafka, mqtt, mqtt_websocket, mqtt_quic or http
#   port            the port of the pods and Services
#   external        serve clients outside Kubernetes
#   advertisedPort  the port that clients are told, if a gateway changes it
#   tlsSecret       a Secret with tls.crt and tls.key, in place of the brokers' certificate
listeners: {}
#  kafka: {protocol: kafka, port: 9092}
#  devices: {protocol: mqtt, port: 8883, external: true, tlsSecret: public-certificate}

# The Services of external listeners: NAME.DOMAIN for all brokers, and NAME-N.DOMAIN for broker N.
external:
  domain: ""
  type: LoadBalancer       # or ClusterIP, behind your own gateway
  udp: false               # also expose QUIC for native listeners; the load balancer must support mixed protocols
  annotations: {}
  sourceRanges: []

# What the brokers need for config.archive and config.restore.
archive:
  credentialsSecret: ""    # has AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
  keySecret: ""            # has the "key" that encrypts the archive; by default, the chart creates one

# Further keys of docs/reference/configuration.md. A change restarts the brokers one by one.
config:
  log: {format: json}

# Topics, subscriptions, buckets and identities for `trunkline apply`, which runs after each installation and upgrade.
definitions: {}
# Secrets that the definitions refer to, as secrets/SECRET/KEY.
definitionSecrets: []

zones:
  spread: ScheduleAnyway   # DoNotSchedule enforces an even spread, and needs nodes with a zone label
  podLabel: topology.kubernetes.io/zone   # the label of a pod that holds its zone
# Set this to false to try the chart on fewer nodes than brokers.
oneBrokerPerNode: true

podDisruptionBudget: true
# How long a pod that is being deleted keeps serving while another broker has not caught up.
safeStopSeconds: 120

monitoring:
  podMonitor: false        # needs the Prometheus Operator
  rules: false             # likewise; they cover all clusters, so enable them in only one release
  dashboards: false        # a ConfigMap for Grafana's sidecar
  labels: {}               # by which Prometheus selects the PodMonitor and the rules
  tokenSecret: ""          # has a "token" with the role observe, for the series that name topics

# These apply to the brokers and to the Jobs.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""

# These apply only to the brokers.
serviceAccountName: ""     # for example one with a cloud role for the archive
nodeAffinity: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
