{{- if (.Values.ingress).host }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "quorate.fullname" . | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
  {{- with .Values.ingress.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  {{- with .Values.ingress.tlsSecret }}
  tls:
    - hosts: [{{ $.Values.ingress.host | quote }}]
      secretName: {{ . | quote }}
  {{- end }}
  rules:
    - host: {{ .Values.ingress.host | quote }}
      http:
        # The API and the console's files, but not the metrics and probes on the same port.
        paths:
          {{- range list "/v1" "/" "/console.js" "/console.css" "/favicon.svg" }}
          - path: {{ . }}
            {{- /* ingress-nginx rejects a dot in an exact path. */}}
            pathType: {{ eq . "/v1" | ternary "Prefix" (eq . "/" | ternary "Exact" "ImplementationSpecific") }}
            backend:
              service:
                name: {{ include "quorate.fullname" $ | quote }}
                port:
                  name: http
          {{- end }}
{{- end }}
