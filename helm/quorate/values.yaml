# The values table in README.md is generated from the comments that start with `# --`.

# -- Number of nodes: 1, 3, 5, 7 or 9; with `votersMax`, also any other number from 3
replicaCount: 3
# -- Voters of shard 0: 3 tolerate one failure, 5 tolerate two. Further pods hold only data shards. With 0, every
# pod votes. Changes trigger a rolling restart
votersMax: 0

zones:
  # -- Pod label that names the pod's zone, such as `topology.kubernetes.io/zone`
  podLabel: ""
  # -- Zones of pods 0, 1, 2 and so on; the list repeats. It describes where the pods run, and does not place them
  byOrdinal: []

bootstrap:
  # -- Form a cluster when all initial pods are new. Set to `false` after installation, so that losing every
  # volume cannot create an empty cluster
  enabled: true
  # -- Number of initial pods: 1, 3 or 5. Independent of later scaling
  expect: 3

image:
  # -- Image repository, including the registry
  repository: quorate
  # -- Image tag; defaults to the chart's `appVersion`
  tag: ""
  # -- Image digest (`sha256:…`); overrides the tag
  digest: ""
  # -- `Always`, `IfNotPresent` or `Never`
  pullPolicy: IfNotPresent
# -- Pull secrets, as `[{name: …}]`
imagePullSecrets: []

# -- Node settings, as in the `quorate serve --config` file, such as `log-bytes-max: 2GiB`. Changes trigger a
# rolling restart
config: {}

# -- Allow installing without TLS, so that anyone who reaches the pods can connect
insecure: true

tls:
  # -- Secret with the nodes' `tls.crt`, `tls.key` and `ca.crt`; enables TLS
  existingSecret: ""
  # -- cert-manager issuer to use instead, as `{name: …, kind: ClusterIssuer}`
  issuerRef: {}
  # -- Extra DNS names in the cert-manager certificate, for external clients
  dnsNames: []
  # -- Lifetime of the cert-manager certificate
  duration: 2160h
  # -- Secret with the `ca.crt` for client certificates; makes them mandatory
  clientCaSecret: ""
  # -- Secret with `tls.crt`, `tls.key` and `ca.crt` for `helm test` and the scale-down hook; defaults to the
  # nodes' Secret
  clientSecret: ""

auth:
  # -- Secret with the bootstrap token (one line, at least 32 characters), required until the first
  # administrator exists. Then replace it with an administrator's token
  existingSecret: ""
  # -- Key of the token in that Secret
  tokenKey: token

persistence:
  # -- Use persistent volumes. With `false` (single node only), data is lost with the pod
  enabled: true
  # -- Volume size per node. To change it, see docs/kubernetes.md
  size: 10Gi
  # -- StorageClass; empty uses the default. Use SSDs, because every publish is synced
  storageClass: ""
  # -- `Retain` or `Delete` volumes on uninstall
  whenDeleted: Retain
  # -- `Retain` or `Delete` volumes on scale-down. With `Delete`, `kubectl scale --replicas=0` deletes all
  # data
  whenScaled: Retain

# -- Requests and limits per node. A memory limit should be at least 1 GiB
resources:
  requests:
    cpu: 250m
    memory: 512Mi

hooks:
  # -- Requests and limits of the `helm test` pod and the scale-down job
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      cpu: 500m
      memory: 256Mi

peerServices:
  # -- Create one ClusterIP Service per pod, so that nodes find a new pod without waiting for DNS caches
  enabled: true

service:
  # -- Client Service type. `NodePort` or `LoadBalancer` gives external clients one address
  type: ClusterIP
  # -- Client Service annotations
  annotations: {}

# -- HTTP API and console (7402): `always`, `never` or `auto`. `auto` serves them unless `networkPolicy.clients` is in
# force, and adds the port to the client Service only if that is a `ClusterIP`
httpApi: auto

amqp:
  # -- Serve AMQP 0-9-1 on the client Service: port 5672, or 5671 with TLS
  enabled: false
  # -- Default arguments for new AMQP queues and exchanges, as the `policies` of RabbitMQ's definitions.
  # Changes trigger a rolling restart
  policies: []

mqtt:
  # -- Serve MQTT, also over WebSocket, on the client Service: port 1883, or 8883 with TLS
  enabled: false

stomp:
  # -- Serve STOMP, also over WebSocket, on the client Service: port 61613, or 61614 with TLS
  enabled: false

kafka:
  # -- Serve Kafka clients inside Kubernetes on port 9092. Changes trigger a rolling restart
  enabled: false
  # -- With `enabled`, also serve external Kafka clients on port 9094 of each pod's Service; needs `external.type`
  external: false
  # -- Kafka node port of pod 0 with `external.type=NodePort`, a multiple of 10; pod N adds N
  nodePortBase: 30940

relays:
  # -- Deployments of `quorate outbox run`, by name; see [Relays](#relays)
  outbox: {}
  # -- Deployments of `quorate push`, by name
  push: {}

ingress:
  # -- Host name of an Ingress for the HTTP API and the console; empty creates none
  host: ""
  # -- Ingress class
  className: ""
  # -- Secret with the certificate for `host`
  tlsSecret: ""
  # -- Ingress annotations. If the nodes use TLS, tell the controller that its backend does
  annotations: {}

external:
  # -- `LoadBalancer` or `NodePort`: creates one Service per pod for external clients
  type: ""
  # -- External host name of each pod. `$(POD_NAME)`, `$(POD_INDEX)` and `$(HOST_IP)` are expanded. Defaults
  # to `$(HOST_IP)` for `NodePort`
  host: ""
  # -- Node port of pod 0, a multiple of 10; pod N adds N. This allows at most ten pods
  nodePortBase: 30400
  # -- Annotations of each external Service; `$(POD_NAME)` is expanded
  annotations: {}

# -- Listen address; use `[::]` for IPv6-only pods
listen: 0.0.0.0
# -- Kubernetes cluster DNS domain
clusterDomain: cluster.local

podDisruptionBudget:
  # -- Limit evictions to one pod at a time; ignored for a single node
  enabled: true

updateStrategy:
  # -- Update only pods with this ordinal or higher
  partition: 0
# -- Time a pod must be ready before the next is updated
minReadySeconds: 10
# -- Shutdown timeout; a node needs at most 25 seconds
terminationGracePeriodSeconds: 60

scaleDown:
  # -- Hook that removes members before scaling down: `auto`, `always` (every upgrade) or `never`
  hook: auto
  # -- Time the hook may take, including moving replicas. Helm's `--timeout` (5 minutes) must be longer
  deadlineSeconds: 240

# -- Spreading across hosts and zones: `soft` (preferred), `hard` (one pod per host required) or `none`
spread: soft
# -- Overrides the constraints from `spread`
topologySpreadConstraints: []
# -- Node selector of all pods, including hooks
nodeSelector: {}
# -- Tolerations of all pods
tolerations: []
# -- Pod affinity; hooks use only its `nodeAffinity`
affinity: {}
# -- Priority class of all pods
priorityClassName: ""

networkPolicy:
  # -- Block other pods from the peer port (7401)
  enabled: false
  # -- NetworkPolicy `from` rules for the client port (7400) and the AMQP, MQTT, STOMP and Kafka ports; empty allows all
  clients: []
  # -- The same for the HTTP port (7402): metrics, the HTTP API and the console
  metrics: []

metrics:
  # -- Create a PodMonitor
  podMonitor: false
  # -- Scrape interval
  interval: 30s
  # -- Secret with the scrape `token`; required for queue metrics once users exist
  tokenSecret: ""
  # -- Create a PrometheusRule with the alerts
  rules: false
  # -- Create dashboard ConfigMaps for the Grafana sidecar
  dashboards: false
  # -- Extra labels for these objects, such as `release: prometheus`
  labels: {}

serviceAccount:
  # -- Create a ServiceAccount. The pods do not use the Kubernetes API
  create: true
  # -- ServiceAccount name; derived from the release name if empty
  name: ""
  # -- ServiceAccount annotations
  annotations: {}

# -- Pod security context. On OpenShift, set `runAsUser`, `runAsGroup` and `fsGroup` to `null`
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
# -- Container security context
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# -- Base name of objects and pods; derived from the release name if empty. Never change it after installation
fullnameOverride: ""
# -- Extra labels for all objects except pods
commonLabels: {}
# -- Extra pod labels
podLabels: {}
# -- Pod annotations
podAnnotations: {}
# -- Extra environment variables
extraEnv: []
# -- Extra volumes
extraVolumes: []
# -- Extra volume mounts
extraVolumeMounts: []
# -- Merged over the pod template; lists are replaced
podTemplateOverrides: {}
# -- Extra objects, as maps or strings; may contain templates
extraManifests: []
