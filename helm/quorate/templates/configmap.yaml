{{- include "quorate.validate" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "quorate.fullname" . | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
data:
  {{- $file := printf "%s\n%s" (include "quorate.config" .) (include "quorate.forming" .) }}
  quorate.toml: |
    {{- $file | nindent 4 }}
  {{- with $zones := (.Values.zones).byOrdinal }}
  {{- /* Pods share a template, and the image has no shell to look up a zone. So each pod has its own file.
  The common one stays for pods that the rollout has not reached. */}}
  {{- range $index := until (include "quorate.podsPrepared" $ | int) }}
  {{ include "quorate.fullname" $ }}-{{ $index }}.toml: |
    {{- $file | nindent 4 }}
    zone = {{ index $zones (mod $index (len $zones)) | quote }}
  {{- end }}
  {{- end }}
  {{- with include "quorate.amqpPolicy" . }}
  amqp-policy.json: |
    {{- . | nindent 4 }}
  {{- end }}
