{{/* The host and port that clients are told for a pod. Kubernetes replaces the names in $(…). */}}
{{- define "quorate.clientAddress" -}}
{{- $external := .Values.external -}}
{{- if eq $external.type "NodePort" -}}
{{ default "$(HOST_IP)" $external.host }}:{{ div (int $external.nodePortBase) 10 }}$(POD_INDEX)
{{- else if $external.type -}}
{{ $external.host }}:7400
{{- else -}}
$(POD_NAME).{{ include "quorate.podDomain" . }}:7400
{{- end -}}
{{- end -}}

{{/* Variables of the command line for a certificate in this directory, if the nodes have one. */}}
{{- define "quorate.tlsVariables" -}}
{{- if include "quorate.tlsSecret" .root }}
- name: QUORATE_CA_CERT
  value: {{ .dir }}/ca.crt
{{- if .root.Values.tls.clientCaSecret }}
- name: QUORATE_CLIENT_CERT
  value: {{ .dir }}/tls.crt
- name: QUORATE_CLIENT_KEY
  value: {{ .dir }}/tls.key
{{- end }}
{{- end }}
{{- end -}}

{{/* Mode 0440, which only YAML 1.1 reads as octal. The program refuses secrets that others than the owner and the group may read. */}}
{{- define "quorate.secretVolume" -}}
- name: {{ .name }}
  secret:
    secretName: {{ .secret | quote }}
    defaultMode: 288
{{- end -}}

{{/* A secret that was deleted when there were users must not keep pods from starting. */}}
{{- define "quorate.tokenVolume" -}}
- name: auth
  secret:
    secretName: {{ .Values.auth.existingSecret | quote }}
    defaultMode: 288
    optional: true
    items:
      - key: {{ .Values.auth.tokenKey | quote }}
        path: token
{{- end -}}

{{/* Scheduling settings that nodes and hooks share. */}}
{{- define "quorate.placement" -}}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* A spread constraint would put a second node on a host while another host is drained, hence the affinity. */}}
{{- define "quorate.affinity" -}}
{{- $affinity := deepCopy .Values.affinity -}}
{{- if eq .Values.spread "hard" -}}
{{- $selector := dict "matchLabels" (include "quorate.selectorLabels" . | fromYaml) -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector -}}
{{- $hard := dict "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term)) -}}
{{- $affinity = merge $affinity $hard -}}
{{- end -}}
{{- with $affinity }}{{ toYaml . }}{{ end -}}
{{- end -}}

{{- define "quorate.spread" -}}
{{- $selector := dict "matchLabels" (include "quorate.selectorLabels" . | fromYaml) -}}
{{- if .Values.topologySpreadConstraints -}}
{{- range .Values.topologySpreadConstraints }}
- {{ merge (deepCopy .) (dict "labelSelector" $selector) | toYaml | nindent 2 | trim }}
{{- end }}
{{- else if ne .Values.spread "none" }}
- maxSkew: 1
  topologyKey: topology.kubernetes.io/zone
  whenUnsatisfiable: ScheduleAnyway
  labelSelector:
    {{- toYaml $selector | nindent 4 }}
- maxSkew: 1
  topologyKey: kubernetes.io/hostname
  whenUnsatisfiable: ScheduleAnyway
  labelSelector:
    {{- toYaml $selector | nindent 4 }}
{{- end }}
{{- end -}}

{{/* A pod that runs one command against the cluster: `name` and `args` say which. */}}
{{- define "quorate.commandSpec" -}}
{{- $root := .root -}}
{{- $tls := include "quorate.tlsSecret" $root -}}
restartPolicy: Never
automountServiceAccountToken: false
enableServiceLinks: false
{{- with $root.Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- include "quorate.placement" $root }}
{{- /* The nodes' anti-affinity could leave no host for this pod. */}}
{{- with ($root.Values.affinity).nodeAffinity }}
affinity:
  nodeAffinity:
    {{- toYaml . | nindent 4 }}
{{- end }}
securityContext:
  {{- toYaml $root.Values.podSecurityContext | nindent 2 }}
containers:
  - name: {{ .name }}
    image: {{ include "quorate.image" $root }}
    imagePullPolicy: {{ $root.Values.image.pullPolicy }}
    args:
      {{- range .args }}
      - {{ . | quote }}
      {{- end }}
    env:
      - name: QUORATE_ENDPOINT
        value: {{ include "quorate.endpoint" $root }}
      {{- with include "quorate.tlsVariables" (dict "root" $root "dir" "/etc/quorate/tls") | trim }}
      {{- . | nindent 6 }}
      {{- end }}
      {{- if $root.Values.auth.existingSecret }}
      - name: QUORATE_TOKEN_FILE
        value: /etc/quorate/auth/token
      {{- end }}
    resources:
      {{- include "quorate.hookResources" $root | nindent 6 }}
    securityContext:
      {{- toYaml $root.Values.securityContext | nindent 6 }}
    volumeMounts:
      - name: tmp
        mountPath: /tmp
      {{- if $tls }}
      - name: tls
        mountPath: /etc/quorate/tls
        readOnly: true
      {{- end }}
      {{- if $root.Values.auth.existingSecret }}
      - name: auth
        mountPath: /etc/quorate/auth
        readOnly: true
      {{- end }}
volumes:
  - name: tmp
    emptyDir: {}
  {{- if $tls }}
  {{- include "quorate.secretVolume" (dict "name" "tls" "secret" (default $tls $root.Values.tls.clientSecret)) | nindent 2 }}
  {{- end }}
  {{- if $root.Values.auth.existingSecret }}
  {{- include "quorate.tokenVolume" $root | nindent 2 }}
  {{- end }}
{{- end -}}
