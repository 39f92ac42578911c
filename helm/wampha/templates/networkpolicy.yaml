{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "wampha.fullname" . | quote }}
  labels: {{- include "wampha.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "wampha.nodes" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "wampha.nodes" . | nindent 14 }}
      ports:
        - {port: peers, protocol: TCP}
        {{- include "wampha.workersPorts" . | nindent 8 }}
    - ports:
        {{- range $name, $listener := .Values.listeners }}
        {{- if include "wampha.isThere" (dict "root" $ "listener" $listener) }}
        - {port: {{ $name | quote }}, protocol: TCP}
        {{- end }}
        {{- end }}
      {{- with .Values.networkPolicy.clients }}
      from:
        # The pod of `helm test`
        - podSelector:
            matchLabels: {{- include "wampha.selector" $ | nindent 14 }}
              app.kubernetes.io/component: test
        {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports:
        - {port: monitoring, protocol: TCP}
      from:
        {{- with .Values.networkPolicy.monitoring }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - namespaceSelector: {}
        {{- end }}
    {{- with .Values.networkPolicy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  egress:
    - to:
        - podSelector:
            matchLabels: {{- include "wampha.nodes" . | nindent 14 }}
      ports:
        - {port: peers, protocol: TCP}
        {{- include "wampha.workersPorts" . | nindent 8 }}
    # DNS. OpenShift's DNS pods listen on 5353, and its network policy matches that port, not the Service's 53.
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
        - {port: 5353, protocol: UDP}
        - {port: 5353, protocol: TCP}
    {{- with .Values.networkPolicy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
