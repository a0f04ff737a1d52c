{{/* The relays, as a YAML list of their values with `kind`, `name` and `id`. One that is set to null is removed. */}}
{{- define "quorate.relays" -}}
{{- range $kind, $relays := .Values.relays }}
{{- range $name, $relay := $relays }}
{{- if $relay }}
- {{ merge (dict "kind" $kind "name" $name "id" (printf "%s-%s" $kind $name)) $relay | toJson }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/* They select all relays of a release, and no node. */}}
{{- define "quorate.relayLabels" -}}
{{ include "quorate.instanceLabels" . }}
app.kubernetes.io/component: "relay"
{{- end -}}

{{- define "quorate.relaySelectorLabels" -}}
{{ include "quorate.relayLabels" .root }}
relay: {{ .relay.id | quote }}
{{- end -}}

{{/* An argument or the value of a variable, in which Kubernetes expands no $(…). */}}
{{- define "quorate.literal" -}}
{{ replace "$" "$$" . | quote }}
{{- end -}}

{{- define "quorate.validateRelay" -}}
{{- $values := .root.Values -}}
{{- $relay := .relay -}}
{{- $path := printf "relays.%s.%s" $relay.kind $relay.name -}}
{{- if eq (empty $relay.url) (empty $relay.urlSecret) -}}
{{- fail (printf "%s needs exactly one of url and urlSecret" $path) -}}
{{- end -}}
{{- if regexMatch "^https?://[^/?#]*@" (default "" $relay.url) -}}
{{- fail (printf "%s.url contains credentials: use urlSecret or headersSecret" $path) -}}
{{- end -}}
{{- if and $values.tls.clientCaSecret (not $relay.clientCertSecret) -}}
{{- fail (printf "tls.clientCaSecret makes client certificates mandatory: set %s.clientCertSecret" $path) -}}
{{- end -}}
{{- if and $relay.clientCertSecret (not $values.tls.clientCaSecret) -}}
{{- fail (printf "%s.clientCertSecret requires tls.clientCaSecret" $path) -}}
{{- end -}}
{{- if and $values.auth.existingSecret (not $relay.tokenSecret) (not $relay.clientCertSecret) -}}
{{- fail (printf "the cluster authenticates clients, and relays do not get the administrator's token: set %s.tokenSecret" $path) -}}
{{- end -}}
{{- $reserved := dict "--postgres" "urlSecret" "--to" "url or urlSecret" "--request-timeout" "requestTimeoutSeconds" -}}
{{- range $relay.extraArgs -}}
{{- $option := splitList "=" . | first -}}
{{- with get $reserved $option -}}
{{- fail (printf "%s.extraArgs must not contain %s: set %s" $path $option .) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* A relay's files, as a YAML list. Each is the `key` of a `secret`, and an `option` or a `variable` gets its `path`.
Of the nodes' Secret, only the CA is among them. */}}
{{- define "quorate.relayFiles" -}}
{{- $relay := .relay -}}
{{- $ca := eq $relay.kind "push" | ternary (dict "option" "--to-ca-cert") (dict "variable" "PGSSLROOTCERT") -}}
{{- range list
  (dict "secret" (include "quorate.tlsSecret" .root) "key" "ca.crt" "path" "ca.crt" "variable" "QUORATE_CA_CERT")
  (dict "secret" $relay.clientCertSecret "key" "tls.crt" "path" "tls.crt" "variable" "QUORATE_CLIENT_CERT")
  (dict "secret" $relay.clientCertSecret "key" "tls.key" "path" "tls.key" "variable" "QUORATE_CLIENT_KEY")
  (dict "secret" $relay.tokenSecret "key" "token" "path" "token" "variable" "QUORATE_TOKEN_FILE")
  (dict "secret" $relay.passwordSecret "key" "password" "path" "password" "option" "--postgres-password-file")
  (dict "secret" $relay.signingSecret "key" "secret" "path" "secret" "option" "--secret-file")
  (dict "secret" $relay.headersSecret "key" "headers" "path" "headers" "option" "--headers-file")
  (merge (dict "secret" $relay.caSecret "key" "ca.crt" "path" "url-ca.crt") $ca)
}}
{{- if .secret }}
- {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{/* A relay is placed like a hook, unless it has settings of its own. Its pods spread only among themselves. */}}
{{- define "quorate.relayPlacement" -}}
{{- $values := .root.Values -}}
{{- $own := pick $values "nodeSelector" "tolerations" "priorityClassName" -}}
{{- $_ := set $own "affinity" (pick (default dict $values.affinity) "nodeAffinity") -}}
{{- $constraints := list -}}
{{- if ne $values.spread "none" -}}
{{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" -}}
{{- $constraints = append $constraints (dict "maxSkew" 1 "topologyKey" . "whenUnsatisfiable" "ScheduleAnyway") -}}
{{- end -}}
{{- end -}}
{{- range $key, $value := .relay }}{{ $_ := set $own $key $value }}{{ end -}}
{{- include "quorate.placement" (dict "Values" $own) }}
{{- with $own.affinity }}
affinity:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- $selector := dict "matchLabels" (include "quorate.relaySelectorLabels" . | fromYaml) }}
{{- with dig "topologySpreadConstraints" $constraints .relay }}
topologySpreadConstraints:
  {{- range . }}
  - {{ hasKey . "labelSelector" | ternary . (merge (dict "labelSelector" $selector) .) | toYaml | nindent 4 | trim }}
  {{- end }}
{{- end }}
{{- end -}}

{{- define "quorate.relaySpec" -}}
{{- $root := .root -}}
{{- $relay := .relay -}}
{{- $isPush := eq $relay.kind "push" -}}
{{- $timeout := dig "requestTimeoutSeconds" 30 $relay | int -}}
{{- $files := include "quorate.relayFiles" . | fromYamlArray -}}
{{- $dir := "/etc/quorate/relay" -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with $root.Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- include "quorate.relayPlacement" . }}
securityContext:
  {{- toYaml $root.Values.podSecurityContext | nindent 2 }}
{{- /* Open requests finish first, and are then acknowledged. */}}
terminationGracePeriodSeconds: {{ $isPush | ternary (add $timeout 15) 30 }}
containers:
  - name: {{ $relay.kind }}
    image: {{ include "quorate.image" $root }}
    imagePullPolicy: {{ $root.Values.image.pullPolicy }}
    args:
      {{- if $isPush }}
      - push
      - {{ default "default" $relay.subscription | print "--sub=" | include "quorate.literal" }}
      - "--request-timeout={{ $timeout }}s"
      {{- else }}
      - outbox
      - run
      {{- end }}
      - "--http-addr={{ $root.Values.listen }}:7410"
      {{- range $files }}
      {{- if .option }}
      - "{{ .option }}={{ $dir }}/{{ .path }}"
      {{- end }}
      {{- end }}
      {{- range $relay.extraArgs }}
      - {{ include "quorate.literal" . }}
      {{- end }}
      {{- if $isPush }}
      - "--"
      - {{ include "quorate.literal" $relay.queue }}
      {{- end }}
    env:
      - name: QUORATE_ENDPOINT
        value: {{ include "quorate.endpoint" $root }}
      - name: QUORATE_NAMESPACE
        value: {{ default "default" $relay.namespace | include "quorate.literal" }}
      - name: {{ $isPush | ternary "QUORATE_PUSH_TO" "QUORATE_POSTGRES" }}
        {{- with $relay.urlSecret }}
        valueFrom:
          secretKeyRef:
            name: {{ . | quote }}
            key: {{ default "url" $relay.urlKey | quote }}
        {{- else }}
        value: {{ include "quorate.literal" $relay.url }}
        {{- end }}
      {{- range $files }}
      {{- if .variable }}
      - name: {{ .variable }}
        value: {{ $dir }}/{{ .path }}
      {{- end }}
      {{- end }}
      {{- if and $relay.caSecret (not $isPush) }}
      {{- /* The default mode would accept a connection without TLS. An `sslmode` in the URL overrides this. */}}
      - name: PGSSLMODE
        value: verify-full
      {{- end }}
      {{- with $relay.extraEnv }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
    ports:
      - name: http
        containerPort: 7410
    {{- /* A relay gets no traffic. As a readiness probe, /readyz would only let a database's outage block `--wait`. */}}
    startupProbe:
      httpGet: { path: /readyz, port: http, scheme: HTTP }
      timeoutSeconds: 3
      periodSeconds: 2
      failureThreshold: 300
    livenessProbe:
      httpGet: { path: /livez, port: http, scheme: HTTP }
      timeoutSeconds: 3
      periodSeconds: 10
      failureThreshold: 6
    resources:
      {{- dig "resources" (dict "requests" (dict "cpu" "50m" "memory" "64Mi")) $relay | toYaml | nindent 6 }}
    securityContext:
      {{- toYaml $root.Values.securityContext | nindent 6 }}
    volumeMounts:
      - name: tmp
        mountPath: /tmp
      {{- if $files }}
      - name: secrets
        mountPath: {{ $dir }}
        readOnly: true
      {{- end }}
volumes:
  - name: tmp
    emptyDir: {}
  {{- with $files }}
  - name: secrets
    projected:
      {{- /* 0440, as in quorate.secretVolume. */}}
      defaultMode: 288
      sources:
        {{- range . }}
        - secret:
            name: {{ .secret | quote }}
            items:
              - key: {{ .key }}
                path: {{ .path }}
        {{- end }}
  {{- end }}
{{- end -}}
