{{- $tls := include "quorate.tlsSecret" . -}}
# For clients: only nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.fullname" . | quote }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "quorate.selectorLabels" . | nindent 4 }}
  ports:
    - name: client
      port: 7400
      targetPort: client
      appProtocol: {{ $tls | empty | ternary "kubernetes.io/h2c" "https" }}
    {{- if include "quorate.exposesHttpApi" . }}
    - name: http
      port: 7402
      targetPort: http
      appProtocol: {{ include "quorate.scheme" . }}
    {{- end }}
    {{- with include "quorate.amqpPort" . }}
    - name: amqp
      port: {{ . }}
      targetPort: amqp
      appProtocol: tcp
    {{- end }}
    {{- with include "quorate.mqttPort" . }}
    - name: mqtt
      port: {{ . }}
      targetPort: mqtt
      appProtocol: tcp
    {{- end }}
    {{- with include "quorate.stompPort" . }}
    - name: stomp
      port: {{ . }}
      targetPort: stomp
      appProtocol: tcp
    {{- end }}
    {{- range include "quorate.kafkaListeners" . | fromYamlArray }}
    - name: {{ .name }}
      port: {{ .port }}
      targetPort: {{ .name }}
      appProtocol: tcp
    {{- end }}
---
# The names of the pods. Nodes find each other before they are ready, and by names that stay when addresses change.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "quorate.headless" . }}
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "quorate.selectorLabels" . | nindent 4 }}
  ports:
    - name: client
      port: 7400
      targetPort: client
      appProtocol: {{ $tls | empty | ternary "kubernetes.io/h2c" "https" }}
    - name: peer
      port: 7401
      targetPort: peer
      appProtocol: {{ $tls | empty | ternary "tcp" "https" }}
    - name: http
      port: 7402
      targetPort: http
      appProtocol: {{ include "quorate.scheme" . }}
    {{- with include "quorate.amqpPort" . }}
    - name: amqp
      port: {{ . }}
      targetPort: amqp
      appProtocol: tcp
    {{- end }}
    {{- with include "quorate.mqttPort" . }}
    - name: mqtt
      port: {{ . }}
      targetPort: mqtt
      appProtocol: tcp
    {{- end }}
    {{- with include "quorate.stompPort" . }}
    - name: stomp
      port: {{ . }}
      targetPort: stomp
      appProtocol: tcp
    {{- end }}
    {{- range include "quorate.kafkaListeners" . | fromYamlArray }}
    - name: {{ .name }}
      port: {{ .port }}
      targetPort: {{ .name }}
      appProtocol: tcp
    {{- end }}
