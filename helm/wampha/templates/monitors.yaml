{{- $full := include "wampha.fullname" . -}}
{{- with .Values.monitoring.podMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $full | quote }}
  labels: {{- include "wampha.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "wampha.nodes" $ | nindent 6 }}
  podMetricsEndpoints:
    - port: monitoring
      path: /metrics
      interval: {{ .interval }}
      relabelings: {{- include "wampha.relabelings" $ | nindent 8 }}
{{- end }}
{{- end }}
{{- with .Values.monitoring.serviceMonitor }}
{{- if .enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $full | quote }}
  labels: {{- include "wampha.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "wampha.selector" $ | nindent 6 }}
      app.kubernetes.io/component: monitoring
  endpoints:
    - port: monitoring
      path: /metrics
      interval: {{ .interval }}
      relabelings: {{- include "wampha.relabelings" $ | nindent 8 }}
{{- end }}
{{- end }}
