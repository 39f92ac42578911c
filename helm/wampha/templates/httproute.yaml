{{- with .Values.httpRoute }}
{{- if .enabled }}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ include "wampha.fullname" $ | quote }}
  labels: {{- include "wampha.labels" $ | nindent 4 }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  parentRefs: {{- toYaml .parentRefs | nindent 4 }}
  {{- with .hostnames }}
  hostnames: {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    - matches:
        - path: {type: {{ .pathType }}, value: {{ .path | quote }}}
      {{- with .timeout }}
      timeouts: {request: {{ . }}, backendRequest: {{ . }}}
      {{- end }}
      backendRefs:
        - name: {{ include "wampha.fullname" $ | quote }}
          port: {{ include "wampha.servicePort" (get $.Values.listeners .listener) }}
{{- if .backendTls }}
---
# Without this policy, a gateway sends plain HTTP to the encrypted port.
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata:
  name: {{ include "wampha.fullname" $ | quote }}
  labels: {{- include "wampha.labels" $ | nindent 4 }}
spec:
  targetRefs: [{group: "", kind: Service, name: {{ include "wampha.fullname" $ | quote }}, sectionName: {{ .listener | quote }}}]
  validation:
    {{- toYaml (omit .backendTls "caCertificateRefs") | nindent 4 }}
    {{- with .backendTls.caCertificateRefs }}
    caCertificateRefs:
      {{- range . }}
      - {{ merge (dict) . (dict "group" "" "kind" "ConfigMap") | toJson }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
