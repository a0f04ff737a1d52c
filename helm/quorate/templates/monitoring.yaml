{{- $name := include "quorate.fullname" . }}
{{- $tls := include "quorate.tlsSecret" . }}
{{- if .Values.metrics.podMonitor }}
# A monitor of pods, since a pod has several services and would be asked once for each.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "quorate.metricsLabels" . | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "quorate.selectorLabels" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.metrics.interval }}
      scheme: {{ include "quorate.scheme" . }}
      {{- if $tls }}
      tlsConfig:
        serverName: {{ $name }}.{{ include "quorate.namespaceDomain" . }}
        ca:
          secret:
            name: {{ $tls | quote }}
            key: ca.crt
      {{- end }}
      {{- with .Values.metrics.tokenSecret }}
      authorization:
        credentials:
          name: {{ . | quote }}
          key: token
      {{- end }}
{{- end }}
{{- if .Values.metrics.rules }}
{{- range $path, $_ := .Files.Glob "rules/*.yaml" }}
{{- $groups := ($.Files.Get $path | fromYaml).groups | required (printf "%s has no groups of alert rules" $path) }}
{{- if not (include "quorate.relays" $) }}
{{- range $groups }}{{ if eq .name "quorate-relays" }}{{ $groups = without $groups . }}{{ end }}{{ end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}-{{ base $path | trimSuffix ".yaml" }}
  labels:
    {{- include "quorate.metricsLabels" $ | nindent 4 }}
spec:
  groups:
    {{- toYaml $groups | nindent 4 }}
{{- end }}
{{- end }}
{{- if .Values.metrics.dashboards }}
{{- range $path, $_ := .Files.Glob "dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard-{{ base $path | trimSuffix ".json" }}
  labels:
    {{- include "quorate.metricsLabels" $ | nindent 4 }}
    grafana_dashboard: "1"
data:
  {{ base $path }}: |
    {{- $.Files.Get $path | nindent 4 }}
{{- end }}
{{- end }}
