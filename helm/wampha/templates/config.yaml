# A Secret, because the values may hold tickets, passwords and keys in many places.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "wampha.configSecret" . }}
  labels: {{- include "wampha.labels" . | nindent 4 }}
type: Opaque
data:
  config.yaml: {{ printf "%s\n" (include "wampha.config" .) | b64enc }}
