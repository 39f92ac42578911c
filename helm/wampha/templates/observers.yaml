{{- if or .Values.observers.autoscaling.enabled (gt (int .Values.observers.replicas) 0) }}
{{- $name := printf "%s-observer" (include "wampha.fullname" .) -}}
{{- $replicas := include "wampha.observerReplicas" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "wampha.labels" . | nindent 4 }}
    app.kubernetes.io/component: observer
  {{- if not $replicas }}
  annotations:
    wampha/replicas: autoscaled
  {{- end }}
spec:
  {{- with $replicas }}
  replicas: {{ . }}
  {{- end }}
  serviceName: {{ include "wampha.fullname" . }}-peers
  podManagementPolicy: Parallel
  updateStrategy: {type: {{ .Values.updateStrategy }}}
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels: {{- include "wampha.selector" . | nindent 6 }}
      app.kubernetes.io/component: observer
  template: {{- include "wampha.pod" (dict "root" . "role" "observer" "of" .Values.observers) | nindent 4 }}
{{- with .Values.observers.autoscaling }}
{{- if .enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $name }}
  labels: {{- include "wampha.labels" $ | nindent 4 }}
    app.kubernetes.io/component: observer
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: {{ $name }}}
  minReplicas: {{ int .minReplicas }}
  maxReplicas: {{ int .maxReplicas }}
  metrics:
    {{- if .targetCPU }}
    # Measure only the router's container. A sidecar without a CPU request would make the pod's utilization undefined.
    - type: ContainerResource
      containerResource: {name: cpu, container: wampha, target: {type: Utilization, averageUtilization: {{ int .targetCPU }}}}
    {{- end }}
    {{- with .metrics }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  behavior:
    # Removing a node makes its clients reconnect, so remove at most one in five minutes.
    scaleDown:
      stabilizationWindowSeconds: 600
      policies: [{type: Pods, value: 1, periodSeconds: 300}]
{{- end }}
{{- end }}
{{- end }}
