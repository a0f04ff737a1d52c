{{- $name := include "quorate.fullname" . }}
{{- $relays := include "quorate.relays" . | fromYamlArray }}
{{- range $relays }}
{{- $context := dict "root" $ "relay" . }}
{{- include "quorate.validateRelay" $context }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-{{ .id }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
spec:
  replicas: {{ dig "replicas" 2 . | int }}
  {{- /* A push relay is ready before it finds that its queue is missing. It must not replace one that works. */}}
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "quorate.relaySelectorLabels" $context | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "quorate.relaySelectorLabels" $context | nindent 8 }}
    spec:
      {{- include "quorate.relaySpec" $context | nindent 6 }}
{{- end }}
{{- if and $relays .Values.metrics.podMonitor }}
---
# Relays are a job of their own, so that nothing counts them as nodes.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}-relays
  labels:
    {{- include "quorate.metricsLabels" . | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "quorate.relayLabels" . | nindent 6 }}
  podTargetLabels: [relay]
  podMetricsEndpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.metrics.interval }}
{{- end }}
{{- if and $relays .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-relays
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "quorate.relayLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: http
      {{- with .Values.networkPolicy.metrics }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
