{{- if .Values.tls.issuerRef.name }}
{{- $name := include "quorate.fullname" . }}
{{- $domain := include "quorate.namespaceDomain" . }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  secretName: {{ $name }}-tls
  issuerRef:
    {{- toYaml .Values.tls.issuerRef | nindent 4 }}
  duration: {{ .Values.tls.duration }}
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Always
  usages: [digital signature, server auth, client auth]
  dnsNames:
    - {{ $name }}
    - {{ $name }}.{{ .Release.Namespace }}
    - {{ $name }}.{{ .Release.Namespace }}.svc
    - {{ $name }}.{{ $domain }}
    - "*.{{ include "quorate.podDomain" . }}"
    - localhost
    {{- range concat (default list .Values.tls.dnsNames) (include "quorate.kafkaExternalHosts" . | fromYamlArray) | uniq }}
    - {{ . | quote }}
    {{- end }}
  # Every pod that there may be: a new number of replicas needs no new certificate.
  uris:
    {{- range until (include "quorate.podsPrepared" . | int) }}
    - quorate://{{ $.Release.Namespace }}.{{ $name }}/node/{{ $name }}-{{ . }}
    {{- end }}
{{- end }}
