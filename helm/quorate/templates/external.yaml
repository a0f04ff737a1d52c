{{- $external := .Values.external }}
{{- if $external.type }}
{{- range $index := until (int .Values.replicaCount) }}
{{- $pod := printf "%s-%d" (include "quorate.fullname" $) $index }}
{{- $annotations := dict }}
{{- range $key, $value := $external.annotations }}
{{- $_ := set $annotations $key (replace "$(POD_NAME)" $pod $value) }}
{{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
  {{- with $annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $external.type }}
  # The host of the pod answers by itself, without a way over another one.
  externalTrafficPolicy: Local
  selector:
    {{- include "quorate.selectorLabels" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: client
      port: 7400
      targetPort: client
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add (int $external.nodePortBase) $index }}
      {{- end }}
    {{- if include "quorate.hasExternalKafka" $ }}
    - name: kafka-external
      port: 9094
      targetPort: kafka-external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add (include "quorate.kafkaNodePortBase" $) $index }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
