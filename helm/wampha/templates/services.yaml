{{- $full := include "wampha.fullname" . -}}
# For clients: all ready voters and observers.
apiVersion: v1
kind: Service
metadata:
  name: {{ $full | quote }}
  labels: {{- include "wampha.labels" . | nindent 4 }}
    app.kubernetes.io/component: clients
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- if ne .Values.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy }}
  {{- end }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  {{- if eq .Values.service.type "LoadBalancer" }}
  {{- with .Values.service.loadBalancerClass }}
  loadBalancerClass: {{ . | quote }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  selector: {{- include "wampha.nodes" . | nindent 4 }}
  ports:
    {{- range $name, $listener := .Values.listeners }}
    {{- if include "wampha.isThere" (dict "root" $ "listener" $listener) }}
    - name: {{ $name | quote }}
      port: {{ include "wampha.servicePort" $listener }}
      targetPort: {{ $name | quote }}
      {{- with $listener.appProtocol }}
      appProtocol: {{ . | quote }}
      {{- end }}
      {{- if and $listener.nodePort (ne $.Values.service.type "ClusterIP") }}
      nodePort: {{ int $listener.nodePort }}
      {{- end }}
    {{- end }}
    {{- end }}
---
# DNS names of the nodes. It includes unready pods, because a node must reach the others to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $full }}-peers
  labels: {{- include "wampha.labels" . | nindent 4 }}
    app.kubernetes.io/component: peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "wampha.nodes" . | nindent 4 }}
  ports:
    - {name: peers, port: {{ include "wampha.peersPort" . }}, targetPort: peers}
---
# Health and metrics of all nodes, including unready ones.
apiVersion: v1
kind: Service
metadata:
  name: {{ $full }}-monitoring
  labels: {{- include "wampha.labels" . | nindent 4 }}
    app.kubernetes.io/component: monitoring
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "wampha.nodes" . | nindent 4 }}
  ports:
    - {name: monitoring, port: {{ include "wampha.monitoringPort" . }}, targetPort: monitoring}
