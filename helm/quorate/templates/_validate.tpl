{{/* Rejects invalid combinations of values. The schema validates each value on its own. */}}
{{- define "quorate.validate" -}}
{{- $tls := include "quorate.tlsSecret" . -}}
{{- $replicas := int .Values.replicaCount -}}
{{- $expect := int .Values.bootstrap.expect -}}
{{- if and .Release.IsInstall .Values.bootstrap.enabled (lt $replicas $expect) -}}
{{- fail (printf "bootstrap.expect is %d, so the cluster needs %d pods to form, but replicaCount is %d: set bootstrap.expect=%d" $expect $expect $replicas $replicas) -}}
{{- end -}}
{{- if and .Values.bootstrap.enabled (eq $expect 1) (gt $replicas 1) -}}
{{- fail (printf "bootstrap.expect is 1 and replicaCount is %d: if the first pod lost its volume, it would form another cluster on its own. Set bootstrap.expect=3" $replicas) -}}
{{- end -}}
{{- if and .Values.tls.existingSecret .Values.tls.issuerRef.name -}}
{{- fail "tls.existingSecret and tls.issuerRef.name are both set: set only one of them" -}}
{{- end -}}
{{- if and (not $tls) (not .Values.insecure) -}}
{{- fail "TLS is not configured, so anyone who reaches the pods can connect: set tls.existingSecret or tls.issuerRef.name, or allow this with insecure=true" -}}
{{- end -}}
{{- if and $tls (not .Values.tls.clientCaSecret) (not .Values.auth.existingSecret) -}}
{{- fail "TLS is enabled but clients are not authenticated: set auth.existingSecret (bootstrap token) or tls.clientCaSecret (client certificates)" -}}
{{- end -}}
{{- if and (not $tls) .Values.tls.clientCaSecret -}}
{{- fail "tls.clientCaSecret requires TLS: set tls.existingSecret or tls.issuerRef.name" -}}
{{- end -}}
{{- if and (not .Values.persistence.enabled) (gt $replicas 1) -}}
{{- fail "persistence.enabled=false supports only a single node: rescheduled pods would lose acknowledged messages. Set replicaCount=1 and bootstrap.expect=1, or persistence.enabled=true" -}}
{{- end -}}
{{- if and (.Values.ingress).host (not (include "quorate.exposesHttpApi" .)) -}}
{{- fail "ingress.host needs the HTTP API on the client Service: set httpApi=always" -}}
{{- end -}}
{{- if and (get (default dict .Values.config) "amqp-policy") (or (not (.Values.amqp).enabled) (.Values.amqp).policies) -}}
{{- fail "config.amqp-policy names a policy file of your own: set amqp.enabled=true, and leave amqp.policies empty" -}}
{{- end -}}
{{- if and (eq .Values.external.type "LoadBalancer") (not .Values.external.host) -}}
{{- fail "external.type=LoadBalancer needs external.host, the external host name of each pod, such as $(POD_NAME).queues.example.com" -}}
{{- end -}}
{{- end -}}
