{{- include "quorate.validate" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.fullname" . | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
data:
  quorate.toml: |
    {{- include "quorate.config" . | nindent 4 }}
    {{- include "quorate.forming" . | nindent 4 }}
  {{- with include "quorate.amqpPolicy" . }}
  amqp-policy.json: |
    {{- . | nindent 4 }}
  {{- end }}
