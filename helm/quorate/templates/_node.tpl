{{/* The pod template. Nothing in it may depend on the number of replicas or on the version of the chart: every pod would
restart when it changes. */}}
{{- define "quorate.podTemplate" -}}
{{- $tls := include "quorate.tlsSecret" . -}}
metadata:
  labels:
    {{- include "quorate.selectorLabels" . | nindent 4 }}
    {{- range $key, $value := .Values.podLabels }}
    {{ $key }}: {{ $value | quote }}
    {{- end }}
  annotations:
    checksum/config: {{ print (include "quorate.config" .) (include "quorate.amqpPolicy" .) | sha256sum }}
    {{- with (.Values.zones).byOrdinal }}
    checksum/zones: {{ join "," . | sha256sum | quote }}
    {{- end }}
    {{- with int .Values.votersMax }}
    config/voters-max: "{{ . }}"
    {{- end }}
    {{- range $key, $value := .Values.podAnnotations }}
    {{ $key }}: {{ $value | quote }}
    {{- end }}
spec:
  serviceAccountName: {{ include "quorate.serviceAccount" . }}
  automountServiceAccountToken: false
  # Kubernetes would describe services in variables: one called `quorate-join` looks like a setting.
  enableServiceLinks: false
  {{- with .Values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- toYaml .Values.podSecurityContext | nindent 4 }}
  terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
  {{- with include "quorate.placement" . | trim }}
  {{- . | nindent 2 }}
  {{- end }}
  {{- with include "quorate.affinity" . }}
  affinity:
    {{- . | nindent 4 }}
  {{- end }}
  {{- with include "quorate.spread" . | trim }}
  topologySpreadConstraints:
    {{- . | nindent 4 }}
  {{- end }}
  containers:
    - name: quorate
      {{- include "quorate.container" . | nindent 6 }}
  volumes:
    - name: config
      configMap:
        name: {{ include "quorate.fullname" . | quote }}
    - name: tmp
      emptyDir: {}
    {{- if not .Values.persistence.enabled }}
    - name: data
      emptyDir: {}
    {{- end }}
    {{- if $tls }}
    {{- include "quorate.secretVolume" (dict "name" "tls" "secret" $tls) | nindent 4 }}
    {{- end }}
    {{- if .Values.tls.clientCaSecret }}
    - name: client-ca
      secret:
        secretName: {{ .Values.tls.clientCaSecret | quote }}
        items:
          - key: ca.crt
            path: ca.crt
    {{- end }}
    {{- if .Values.auth.existingSecret }}
    {{- include "quorate.tokenVolume" . | nindent 4 }}
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}

{{- define "quorate.container" -}}
image: {{ include "quorate.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
args: [serve, --config, /etc/quorate/config/{{ if (.Values.zones).byOrdinal }}$(POD_NAME){{ else }}quorate{{ end }}.toml]
env:
  {{- include "quorate.variables" . | nindent 2 }}
ports:
  - name: client
    containerPort: 7400
  - name: peer
    containerPort: 7401
  - name: http
    containerPort: 7402
  {{- with include "quorate.amqpPort" . }}
  - name: amqp
    containerPort: {{ . }}
  {{- end }}
  {{- with include "quorate.mqttPort" . }}
  - name: mqtt
    containerPort: {{ . }}
  {{- end }}
  {{- with include "quorate.stompPort" . }}
  - name: stomp
    containerPort: {{ . }}
  {{- end }}
  {{- range include "quorate.kafkaListeners" . | fromYamlArray }}
  - name: {{ .name }}
    containerPort: {{ .port }}
  {{- end }}
# The log may be long, and a snapshot large: a node has ten minutes to start.
startupProbe:
  {{- include "quorate.probe" (dict "root" . "path" "/startupz") | nindent 2 }}
  periodSeconds: 1
  failureThreshold: 600
readinessProbe:
  {{- include "quorate.probe" (dict "root" . "path" "/readyz") | nindent 2 }}
  periodSeconds: 3
  failureThreshold: 3
# It fails only if the process hangs: a restart mends neither a lost quorum nor a full disk.
livenessProbe:
  {{- include "quorate.probe" (dict "root" . "path" "/livez") | nindent 2 }}
  periodSeconds: 10
  failureThreshold: 6
# Until then the services have stopped sending new clients. The node itself hands over when it gets SIGTERM.
lifecycle:
  preStop:
    sleep:
      seconds: 5
resources:
  {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  {{- toYaml .Values.securityContext | nindent 2 }}
volumeMounts:
  - name: data
    mountPath: /var/lib/quorate
  - name: config
    mountPath: /etc/quorate/config
    readOnly: true
  - name: tmp
    mountPath: /tmp
  {{- if include "quorate.tlsSecret" . }}
  - name: tls
    mountPath: /etc/quorate/tls
    readOnly: true
  {{- end }}
  {{- if .Values.tls.clientCaSecret }}
  - name: client-ca
    mountPath: /etc/quorate/client-ca
    readOnly: true
  {{- end }}
  {{- if .Values.auth.existingSecret }}
  - name: auth
    mountPath: /etc/quorate/auth
    readOnly: true
  {{- end }}
  {{- with .Values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{- define "quorate.probe" -}}
httpGet:
  path: {{ .path }}
  port: http
  scheme: {{ include "quorate.scheme" .root | upper }}
timeoutSeconds: 3
{{- end -}}

{{/* Who the node is, and what `kubectl exec` needs for commands in the pod. */}}
{{- define "quorate.variables" -}}
- name: POD_NAME
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
{{- if .Values.external.type }}
- name: POD_INDEX
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
- name: HOST_IP
  valueFrom:
    fieldRef:
      fieldPath: status.hostIP
{{- end }}
- name: QUORATE_NAME
  value: $(POD_NAME)
# It tells a pod that is created again, and wanted, from a container that is only started again.
- name: QUORATE_POD_UID
  valueFrom:
    fieldRef:
      fieldPath: metadata.uid
{{- with (.Values.zones).podLabel }}
- name: QUORATE_ZONE
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['{{ . }}']
{{- end }}
- name: QUORATE_ADVERTISE_PEER_ADDR
  value: $(POD_NAME).{{ include "quorate.podDomain" . }}:7401
{{- if include "quorate.hasPeerServices" . }}
# Not in the file, where an older image would reject it. The final dot skips the DNS search list.
- name: QUORATE_PEER_FALLBACK_HOST
  value: "{}-peer.{{ include "quorate.namespaceDomain" . }}."
{{- end }}
- name: QUORATE_ADVERTISE_CLIENT_ADDR
  value: {{ include "quorate.clientAddress" . | quote }}
{{- if (.Values.kafka).enabled }}
- name: QUORATE_ADVERTISE_KAFKA_ADDR
  value: {{ include "quorate.kafkaAdvertised" . | quote }}
{{- end }}
- name: QUORATE_ENDPOINT
  value: {{ include "quorate.scheme" . }}://$(POD_NAME).{{ include "quorate.podDomain" . }}:7400
{{- include "quorate.tlsVariables" (dict "root" . "dir" "/etc/quorate/tls") }}
{{- if .Values.auth.existingSecret }}
- name: QUORATE_TOKEN_FILE
  value: /etc/quorate/auth/token
{{- end }}
{{- with .Values.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end -}}
