# Strings that YAML could parse as other types, and every list value.
fullnameOverride: "on"
image:
  repository: registry.example:5000/mirror/quorate
  tag: "1e3"
imagePullSecrets: [{ name: "no" }]
commonLabels: { team: "n", cost-center: "0815" }
podLabels: { tier: "off", build: "1_000" }
podAnnotations: { note: "yes", since: "2026-01-01" }
nodeSelector: { disk: "true" }
tolerations: [{ key: dedicated, operator: Equal, value: "y", effect: NoSchedule }]
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms:
        - matchExpressions: [{ key: arch, operator: In, values: ["0x10"] }]
spread: hard
topologySpreadConstraints: [{ maxSkew: 1, topologyKey: rack, whenUnsatisfiable: ScheduleAnyway }]
priorityClassName: "null"
serviceAccount: { name: "0", annotations: { example.com/role: "~" } }
service: { type: LoadBalancer, annotations: { example.com/internal: "true" } }
external: { type: NodePort }
listen: "[::]"
extraEnv: [{ name: QUORATE_HEARTBEAT, value: "50ms" }]
extraVolumes: [{ name: keys, configMap: { name: "1.0" } }]
extraVolumeMounts: [{ name: keys, mountPath: /etc/keys, readOnly: true }]
config: { jwt-issuer: "no", jwt-audience: "1e3", jwt-keys: /etc/keys/keys.json, client-connections-max: 1000000 }
podTemplateOverrides:
  spec: { hostAliases: [{ ip: 10.0.0.1, hostnames: [old] }] }
extraManifests:
  - apiVersion: v1
    kind: ConfigMap
    metadata: { name: '{{ include "quorate.fullname" . }}-notes' }
    data: { release: "{{ .Release.Name }}" }
  - |
    apiVersion: v1
    kind: ConfigMap
    metadata:
      name: {{ include "quorate.fullname" . }}-more
