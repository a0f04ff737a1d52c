# The defaults of the first released chart. Never change them.
replicaCount: 3
bootstrap:
  enabled: true
  expect: 3
image:
  repository: quorate
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
config: {}
insecure: true
tls:
  existingSecret: ""
  issuerRef: {}
  dnsNames: []
  duration: 2160h
  clientCaSecret: ""
  clientSecret: ""
auth:
  existingSecret: ""
  tokenKey: token
persistence:
  enabled: true
  size: 10Gi
  storageClass: ""
  whenDeleted: Retain
  whenScaled: Retain
resources:
  requests:
    cpu: 250m
    memory: 512Mi
service:
  type: ClusterIP
  annotations: {}
external:
  type: ""
  host: ""
  nodePortBase: 30400
  annotations: {}
listen: 0.0.0.0
clusterDomain: cluster.local
podDisruptionBudget:
  enabled: true
updateStrategy:
  partition: 0
minReadySeconds: 10
terminationGracePeriodSeconds: 60
scaleDown:
  hook: auto
spread: soft
topologySpreadConstraints: []
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
networkPolicy:
  enabled: false
  clients: []
  metrics: []
metrics:
  podMonitor: false
  interval: 30s
  tokenSecret: ""
  rules: false
  dashboards: false
  labels: {}
serviceAccount:
  create: true
  name: ""
  annotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
fullnameOverride: ""
commonLabels: {}
podLabels: {}
podAnnotations: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
podTemplateOverrides: {}
extraManifests: []
