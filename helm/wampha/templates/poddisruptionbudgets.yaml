{{- if .Values.podDisruptionBudget.enabled }}
{{- $full := include "wampha.fullname" . -}}
{{- if gt (int .Values.voters.replicas) 1 }}
# Evict one voter at a time. With three voters, a second eviction would break the quorum. With five, the cluster can
# still tolerate one failure. A restarted voter counts again once it is ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $full | quote }}
  labels: {{- include "wampha.labels" . | nindent 4 }}
    app.kubernetes.io/component: voter
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "wampha.selector" . | nindent 6 }}
      app.kubernetes.io/component: voter
{{- end }}
{{- if gt (int (include "wampha.observersMax" .)) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $full }}-observer
  labels: {{- include "wampha.labels" . | nindent 4 }}
    app.kubernetes.io/component: observer
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "wampha.selector" . | nindent 6 }}
      app.kubernetes.io/component: observer
{{- end }}
{{- end }}
