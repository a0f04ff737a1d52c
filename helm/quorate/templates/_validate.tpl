{{/* Rejects invalid combinations of values. The schema validates each value on its own. */}}
{{- define "quorate.validate" -}}
{{- $tls := include "quorate.tlsSecret" . -}}
{{- $replicas := int .Values.replicaCount -}}
{{- $expect := int .Values.bootstrap.expect -}}
{{- include "quorate.validateScale" . -}}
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
{{- /* A pod advertises its port by appending its ordinal to the first digits of external.nodePortBase. */ -}}
{{- if and (eq .Values.external.type "NodePort") (gt $replicas 10) -}}
{{- fail (printf "external.type=NodePort supports at most 10 pods, but replicaCount is %d: use external.type=LoadBalancer, or one address for all pods with service.type=NodePort" $replicas) -}}
{{- end -}}
{{- include "quorate.validateKafka" . -}}
{{- if and (.Values.zones).podLabel (.Values.zones).byOrdinal -}}
{{- fail "zones.podLabel and zones.byOrdinal are both set: set only one of them" -}}
{{- end -}}
{{- end -}}

{{/* Scaling down removes the last pods, so the voters of shard 0 must be the first ones. */}}
{{- define "quorate.validateScale" -}}
{{- $replicas := int .Values.replicaCount -}}
{{- $expect := int .Values.bootstrap.expect -}}
{{- $voters := int .Values.votersMax -}}
{{- if or (eq $replicas 2) (and (not $voters) (not (has $replicas (list 1 3 5 7 9)))) -}}
{{- fail (printf "replicaCount is %d, but must be one of 1, 3, 5, 7, 9. With votersMax=3 or votersMax=5, it may be any number from 3" $replicas) -}}
{{- end -}}
{{- if and $voters .Values.bootstrap.enabled (gt $expect $voters) -}}
{{- fail (printf "bootstrap.expect is %d, and all initial pods vote, but votersMax is %d: set bootstrap.expect=%d" $expect $voters $voters) -}}
{{- end -}}
{{- if and $voters (gt $replicas $voters) -}}
{{- if and .Release.IsInstall .Values.bootstrap.enabled (lt $expect $voters) -}}
{{- fail (printf "bootstrap.expect is %d and votersMax is %d, so whichever pods join first would vote: set bootstrap.expect=%d" $expect $voters $voters) -}}
{{- end -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.fullname" .) -}}
{{- /* A set that was scaled to 0 says nothing about the members. */ -}}
{{- $running := int .spec.replicas -}}
{{- $applied := dig "spec" "template" "metadata" "annotations" "config/voters-max" "0" . | int -}}
{{- if and $running (gt $replicas $running) (or (ne $applied $voters) (lt $running $voters)) -}}
{{- fail (printf "the wrong pods could become voters: first upgrade with votersMax=%d and replicaCount=%d, wait for the rollout, and then set replicaCount=%d" $voters (max $running $voters) $replicas) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
