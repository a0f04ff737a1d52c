{{/* The name of the objects, and of the pods before their number. A Service begins with a letter and has no dots, and
the name of a pod with its revision is a label of at most 63 characters: hence 46. */}}
{{- define "quorate.fullname" -}}
{{- $name := .Values.fullnameOverride -}}
{{- if not $name -}}
{{- $name = contains .Chart.Name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) -}}
{{- end -}}
{{- if not (regexMatch "^[a-z]" $name) -}}
{{- $name = printf "q%s" $name -}}
{{- end -}}
{{- $name | replace "." "-" | trunc 46 | trimSuffix "-" -}}
{{- end -}}

{{- define "quorate.headless" -}}
{{ include "quorate.fullname" . }}-headless
{{- end -}}

{{/* What the pods of a release have in common, those of hooks included. */}}
{{- define "quorate.instanceLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* They select the nodes, and never change. */}}
{{- define "quorate.selectorLabels" -}}
{{ include "quorate.instanceLabels" . }}
app.kubernetes.io/component: "node"
{{- end -}}

{{- define "quorate.labels" -}}
{{ include "quorate.instanceLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service | quote }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | quote }}
{{- range $key, $value := .Values.commonLabels }}
{{ $key }}: {{ $value | quote }}
{{- end }}
{{- end -}}

{{/* Labels of objects for monitoring. */}}
{{- define "quorate.metricsLabels" -}}
{{ include "quorate.labels" . }}
{{- range $key, $value := .Values.metrics.labels }}
{{ $key }}: {{ $value | quote }}
{{- end }}
{{- end -}}

{{- define "quorate.image" -}}
{{- $image := .Values.image -}}
{{- if $image.digest -}}
{{ printf "%s@%s" $image.repository $image.digest | quote }}
{{- else -}}
{{ printf "%s:%s" $image.repository (default .Chart.AppVersion $image.tag) | quote }}
{{- end -}}
{{- end -}}

{{- define "quorate.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{ default (include "quorate.fullname" .) .Values.serviceAccount.name | quote }}
{{- else -}}
{{ default "default" .Values.serviceAccount.name | quote }}
{{- end -}}
{{- end -}}

{{/* Domains of the pods and of the services. */}}
{{- define "quorate.namespaceDomain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}
{{- define "quorate.podDomain" -}}
{{ include "quorate.headless" . }}.{{ include "quorate.namespaceDomain" . }}
{{- end -}}

{{/* The secret with the certificate of the nodes; empty without encryption. */}}
{{- define "quorate.tlsSecret" -}}
{{- if .Values.tls.existingSecret -}}
{{ .Values.tls.existingSecret }}
{{- else if .Values.tls.issuerRef.name -}}
{{ include "quorate.fullname" . }}-tls
{{- end -}}
{{- end -}}

{{- define "quorate.scheme" -}}
{{ include "quorate.tlsSecret" . | empty | ternary "http" "https" }}
{{- end -}}

{{/* The URL of the client Service. */}}
{{- define "quorate.endpoint" -}}
{{ printf "%s://%s.%s:7400" (include "quorate.scheme" .) (include "quorate.fullname" .) (include "quorate.namespaceDomain" .) }}
{{- end -}}

{{/* Peer addresses of the first pods. They depend on no number of replicas: the pods would restart when it changes. */}}
{{- define "quorate.firstAddresses" -}}
{{- $domain := include "quorate.podDomain" . -}}
{{- $name := include "quorate.fullname" . -}}
{{- $addresses := list -}}
{{- range until (int .Values.bootstrap.expect) -}}
{{- $addresses = append $addresses (printf "%s-%d.%s:7401" $name . $domain) -}}
{{- end -}}
{{ join "," $addresses }}
{{- end -}}

{{/* How many pods get a name in the certificate, and a file with their zone. It grows in large steps, so that new pods
rarely wait for either. */}}
{{- define "quorate.podsPrepared" -}}
{{- if .Values.votersMax }}{{ mul 64 (div (add .Values.replicaCount 63) 64) }}{{ else }}9{{ end -}}
{{- end -}}

{{/* `helm upgrade --reuse-values` ignores this chart's values.yaml. Templates therefore repeat the default
of every value that was added after the first release. */}}
{{- define "quorate.hasPeerServices" -}}
{{- if dig "peerServices" "enabled" true .Values.AsMap }}true{{ end -}}
{{- end -}}

{{- define "quorate.hookResources" -}}
{{- $requests := dict "cpu" "50m" "memory" "64Mi" -}}
{{- $default := dict "requests" $requests "limits" (dict "cpu" "500m" "memory" "256Mi") -}}
{{ dig "hooks" "resources" $default .Values.AsMap | toYaml }}
{{- end -}}

{{/* "true" if the nodes serve the HTTP API. By default it does not open a way around a policy that restricts clients. */}}
{{- define "quorate.servesHttpApi" -}}
{{- $isRestricted := and .Values.networkPolicy.enabled .Values.networkPolicy.clients -}}
{{- $mode := default "auto" .Values.httpApi -}}
{{- if or (eq $mode "always") (and (eq $mode "auto") (not $isRestricted)) }}true{{ end -}}
{{- end -}}

{{/* "true" if the client Service has the HTTP port. That port also serves metrics, so it is not made public by default. */}}
{{- define "quorate.exposesHttpApi" -}}
{{- if or (eq .Values.httpApi "always") (and (include "quorate.servesHttpApi" .) (eq .Values.service.type "ClusterIP")) }}true{{ end -}}
{{- end -}}

{{/* The port that clients assume for amqp:// or amqps://; empty if the nodes do not serve AMQP. */}}
{{- define "quorate.amqpPort" -}}
{{- if (.Values.amqp).enabled }}{{ include "quorate.tlsSecret" . | empty | ternary 5672 5671 }}{{ end -}}
{{- end -}}

{{/* MQTT's usual port, without or with TLS; empty if the nodes do not serve it. */}}
{{- define "quorate.mqttPort" -}}
{{- if (.Values.mqtt).enabled }}{{ include "quorate.tlsSecret" . | empty | ternary 1883 8883 }}{{ end -}}
{{- end -}}

{{/* STOMP's usual port, without or with TLS; empty if the nodes do not serve it. */}}
{{- define "quorate.stompPort" -}}
{{- if (.Values.stomp).enabled }}{{ include "quorate.tlsSecret" . | empty | ternary 61613 61614 }}{{ end -}}
{{- end -}}

{{/* The file of `--amqp-policy`; empty if there is none. */}}
{{- define "quorate.amqpPolicy" -}}
{{- if and (.Values.amqp).enabled (.Values.amqp).policies }}{{ dict "policies" .Values.amqp.policies | toPrettyJson }}{{ end -}}
{{- end -}}
