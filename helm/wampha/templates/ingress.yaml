{{- with .Values.ingress }}
{{- if .enabled }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "wampha.fullname" $ | quote }}
  labels: {{- include "wampha.labels" $ | nindent 4 }}
  annotations:
    # Contour allows WebSocket only on annotated routes.
    {{- $annotations := merge (dict) (.annotations | default dict) (dict "projectcontour.io/websocket-routes" .path) }}
    {{- if include "wampha.isEncrypted" (dict "root" $ "listener" (get $.Values.listeners .listener)) }}
    {{- $annotations = merge (dict) $annotations (dict "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS" "haproxy.org/server-ssl" "true") }}
    {{- end }}
    {{- toYaml $annotations | nindent 4 }}
spec:
  {{- with .className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  {{- with .tls }}
  tls: {{- toYaml . | nindent 4 }}
  {{- end }}
  rules:
    {{- range $host := .hosts }}
    - host: {{ $host | quote }}
      http:
        paths:
          - path: {{ $.Values.ingress.path | quote }}
            pathType: {{ $.Values.ingress.pathType }}
            backend:
              service:
                name: {{ include "wampha.fullname" $ | quote }}
                port: {name: {{ $.Values.ingress.listener | quote }}}
    {{- end }}
{{- end }}
{{- end }}
