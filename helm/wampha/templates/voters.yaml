{{- include "wampha.checks" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "wampha.fullname" . | quote }}
  labels: {{- include "wampha.labels" . | nindent 4 }}
    app.kubernetes.io/component: voter
  annotations:
    wampha/voters: {{ int .Values.voters.replicas | quote }}
    wampha/pods: {{ include "wampha.votersPods" . }}
    {{- with include "wampha.storage" . }}
    wampha/storage: {{ . | quote }}
    {{- end }}
spec:
  replicas: {{ int .Values.voters.replicas }}
  serviceName: {{ include "wampha.fullname" . }}-peers
  # Start all voters at once, because none becomes ready without a majority.
  podManagementPolicy: Parallel
  updateStrategy: {type: {{ .Values.updateStrategy }}}
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels: {{- include "wampha.selector" . | nindent 6 }}
      app.kubernetes.io/component: voter
  template: {{- include "wampha.pod" (dict "root" . "role" "voter" "of" .Values.voters) | nindent 4 }}
  {{- with include "wampha.storage" . }}
  # These templates cannot change, so they have no version labels. Kubernetes keeps the claims after `helm uninstall`.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: wampha-data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ $.Values.persistence.size }}}}
        {{- with $.Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
  {{- end }}
