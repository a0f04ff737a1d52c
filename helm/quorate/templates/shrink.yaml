{{- $wanted := int .Values.replicaCount }}
{{- $name := include "quorate.fullname" . }}
{{- $runs := eq .Values.scaleDown.hook "always" }}
{{- if eq .Values.scaleDown.hook "auto" }}
{{- /* Only an upgrade that takes pods away needs it: no other may fail because of it. */}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $runs = gt (int .spec.replicas) $wanted }}
{{- end }}
{{- end }}
{{- if and .Release.IsUpgrade $runs }}
# Members leave before their pods do: afterwards, they would count as failed nodes.
{{- /* `--timeout` limits each request. Only the deadline limits the wait for replicas to move. */}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-shrink
  labels:
    {{- include "quorate.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  activeDeadlineSeconds: {{ dig "deadlineSeconds" 240 .Values.scaleDown | int64 }}
  template:
    metadata:
      labels:
        {{- include "quorate.instanceLabels" . | nindent 8 }}
        app.kubernetes.io/component: "shrink"
    spec:
      {{- include "quorate.commandSpec" (dict "root" . "name" "shrink" "args" (list "cluster" "shrink" "--to" ($wanted | toString) "--timeout" "60s")) | nindent 6 }}
{{- end }}
