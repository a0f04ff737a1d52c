{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "quorate.fullname" . | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "quorate.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: client
        {{- if include "quorate.amqpPort" . }}
        - port: amqp
        {{- end }}
        {{- if include "quorate.mqttPort" . }}
        - port: mqtt
        {{- end }}
        {{- if include "quorate.stompPort" . }}
        - port: stomp
        {{- end }}
        {{- range include "quorate.kafkaListeners" . | fromYamlArray }}
        - port: {{ .name }}
        {{- end }}
      {{- with .Values.networkPolicy.clients }}
      from:
        # The nodes themselves, and the pods of hooks and tests.
        - podSelector:
            matchLabels:
              {{- include "quorate.instanceLabels" $ | nindent 14 }}
        {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports:
        - port: peer
      from:
        - podSelector:
            matchLabels:
              {{- include "quorate.selectorLabels" . | nindent 14 }}
    - ports:
        - port: http
      {{- with .Values.networkPolicy.metrics }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
