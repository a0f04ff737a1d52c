{{- if include "quorate.hasPeerServices" . }}
{{- range until (int .Values.replicaCount) }}
{{- $pod := printf "%s-%d" (include "quorate.fullname" $) . }}
---
# Unlike the pod's own DNS name, this one exists before the pod and keeps its address, so caching is harmless.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-peer
  labels:
    {{- include "quorate.labels" $ | nindent 4 }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- include "quorate.selectorLabels" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: peer
      port: 7401
      targetPort: peer
      appProtocol: {{ include "quorate.tlsSecret" $ | empty | ternary "tcp" "https" }}
{{- end }}
{{- end }}
