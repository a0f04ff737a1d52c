{{/* The file of `quorate serve --config`, without the settings that only matter to a new node. */}}
{{- define "quorate.config" -}}
{{- $tls := include "quorate.tlsSecret" . -}}
data-dir = "/var/lib/quorate/data"
client-addr = {{ printf "%s:7400" .Values.listen | quote }}
peer-addr = {{ printf "%s:7401" .Values.listen | quote }}
http-addr = {{ printf "%s:7402" .Values.listen | quote }}
{{- if not (include "quorate.servesHttpApi" .) }}
no-http-api = true
{{- end }}
{{- with include "quorate.amqpPort" . }}
amqp-addr = {{ printf "%s:%s" $.Values.listen . | quote }}
{{- end }}
{{- with include "quorate.mqttPort" . }}
mqtt-addr = {{ printf "%s:%s" $.Values.listen . | quote }}
{{- end }}
{{- with include "quorate.stompPort" . }}
stomp-addr = {{ printf "%s:%s" $.Values.listen . | quote }}
{{- end }}
{{- if include "quorate.amqpPolicy" . }}
amqp-policy = "/etc/quorate/config/amqp-policy.json"
{{- end }}
{{- with include "quorate.kafkaAddresses" . }}
kafka-addr = {{ quote . }}
{{- end }}
{{- if $tls }}
tls-cert = "/etc/quorate/tls/tls.crt"
tls-key = "/etc/quorate/tls/tls.key"
tls-peer-ca = "/etc/quorate/tls/ca.crt"
{{- else }}
insecure = true
{{- end }}
{{- if .Values.tls.clientCaSecret }}
tls-client-ca = "/etc/quorate/client-ca/ca.crt"
{{- end }}
{{- if .Values.auth.existingSecret }}
first-token-file = "/etc/quorate/auth/token"
{{- end }}
{{- with int .Values.votersMax }}
voters-max = "{{ . }}"
{{- end }}
{{- /* Helm reads a number as a fraction, and would write a large one as 1e+06. */}}
{{- range $key, $value := .Values.config }}
{{ $key }} = {{ kindIs "float64" $value | ternary (int64 $value | toString) (toString $value) | quote }}
{{- end }}
{{- end -}}

{{/* How a new node finds the cluster, or forms it. */}}
{{- define "quorate.forming" -}}
{{- $addresses := splitList "," (include "quorate.firstAddresses" .) -}}
{{- if .Values.bootstrap.enabled -}}
{{- $members := list -}}
{{- range $addresses -}}
{{- $members = append $members (printf "%s=%s" (splitList "." . | first) .) -}}
{{- end -}}
bootstrap = {{ join "," $members | quote }}
{{ end -}}
join = {{ join "," $addresses | quote }}
{{- end -}}
