{{/* The Kafka listeners as YAML, in the order that every node has them; empty if there are none. */}}
{{- define "quorate.kafkaListeners" -}}
{{- if (.Values.kafka).enabled -}}
- name: kafka
  port: 9092
{{- if .Values.kafka.external }}
- name: kafka-external
  port: 9094
{{- end }}
{{- end -}}
{{- end -}}

{{- define "quorate.hasExternalKafka" -}}
{{- if and (.Values.kafka).enabled (.Values.kafka).external }}true{{ end -}}
{{- end -}}

{{- define "quorate.kafkaNodePortBase" -}}
{{ dig "kafka" "nodePortBase" 30940 .Values.AsMap | int }}
{{- end -}}

{{/* The value of `--kafka-addr`. */}}
{{- define "quorate.kafkaAddresses" -}}
{{- range $index, $listener := include "quorate.kafkaListeners" . | fromYamlArray -}}
{{ if $index }},{{ end }}{{ $.Values.listen }}:{{ $listener.port }}
{{- end -}}
{{- end -}}

{{/* The value of `--advertise-kafka-addr`. Kubernetes replaces the names in $(…). */}}
{{- define "quorate.kafkaAdvertised" -}}
{{- $external := .Values.external -}}
$(POD_NAME).{{ include "quorate.podDomain" . }}:9092
{{- if include "quorate.hasExternalKafka" . -}}
{{- if eq $external.type "NodePort" -}}
,{{ default "$(HOST_IP)" $external.host }}:{{ div (include "quorate.kafkaNodePortBase" .) 10 }}$(POD_INDEX)
{{- else -}}
,{{ $external.host }}:9094
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The external host of every pod that there may be, as a YAML list. Kafka clients check it against the certificate. */}}
{{- define "quorate.kafkaExternalHosts" -}}
{{- $hosts := list -}}
{{- if include "quorate.hasExternalKafka" . -}}
{{- range $index := until (include "quorate.podsPrepared" . | int) -}}
{{- $pod := printf "%s-%d" (include "quorate.fullname" $) $index -}}
{{- $hosts = append $hosts ($.Values.external.host | replace "$(POD_NAME)" $pod | replace "$(POD_INDEX)" (toString $index)) -}}
{{- end -}}
{{- end -}}
{{ uniq $hosts | toYaml }}
{{- end -}}

{{/* Kafka clients must reach each node at an address of its own. */}}
{{- define "quorate.validateKafka" -}}
{{- $external := .Values.external -}}
{{- $host := default "$(HOST_IP)" $external.host -}}
{{- if include "quorate.hasExternalKafka" . -}}
{{- if not $external.type -}}
{{- fail "kafka.external needs one Service per pod: set external.type to LoadBalancer or NodePort" -}}
{{- end -}}
{{- if or (eq $host "0.0.0.0") (regexMatch "[*,]" $host) -}}
{{- fail (printf "external.host is %s, but Kafka clients need one host that they can connect to, such as $(POD_NAME).queues.example.com" $host) -}}
{{- end -}}
{{- $isPerPod := or (contains "$(POD_NAME)" $host) (contains "$(POD_INDEX)" $host) -}}
{{- if and (eq $external.type "LoadBalancer") (gt (int .Values.replicaCount) 1) (not $isPerPod) -}}
{{- fail "Kafka clients connect to each pod, so each needs its own host name: use $(POD_NAME) or $(POD_INDEX) in external.host" -}}
{{- end -}}
{{- if and (eq $external.type "NodePort") (eq (include "quorate.kafkaNodePortBase" . | int) (int $external.nodePortBase)) -}}
{{- fail (printf "kafka.nodePortBase and external.nodePortBase are both %d: change one of them" (int $external.nodePortBase)) -}}
{{- end -}}
{{- if and .Values.tls.issuerRef.name (or (contains "$(HOST_IP)" $host) (regexMatch "^[0-9.]+$" $host)) -}}
{{- fail "the cert-manager certificate has no IP addresses, so external Kafka clients would reject it: set external.host to a DNS name, or use tls.existingSecret" -}}
{{- end -}}
{{- end -}}
{{- end -}}
