{{- if .Values.configCheck.enabled -}}
{{- $name := printf "%s-check" (include "wampha.fullname" .) -}}
{{- $config := printf "%s\n" (include "wampha.config" .) -}}
{{- $pod := include "wampha.checkPod" . -}}
{{- /* Before an installation, the pod could not get its image with a pull Secret or ServiceAccount that comes later. */ -}}
{{- $mayWait := and (include "wampha.inputsComeLater" .) (or .Values.image.pullSecrets (not .Values.serviceAccount.create)) -}}
{{- $events := printf "%spre-upgrade,pre-rollback" (empty $mayWait | ternary "pre-install," "") -}}
{{- /* Argo CD would run `pre-upgrade` before the first sync too. Its own annotation moves the check into the sync. */ -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "wampha.labels" . | nindent 4 }}
    app.kubernetes.io/component: check
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
    {{- if $mayWait }}
    argocd.argoproj.io/hook: Sync
    {{- end }}
type: Opaque
data:
  proposed.yaml: {{ $config | b64enc }}
---
apiVersion: batch/v1
kind: Job
metadata:
  # A Job cannot change, so `kubectl apply` needs a new name for each new check.
  name: {{ $name }}-{{ cat $config $pod | sha256sum | trunc 5 }}
  labels: {{- include "wampha.labels" . | nindent 4 }}
    app.kubernetes.io/component: check
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
    {{- if $mayWait }}
    argocd.argoproj.io/hook: Sync
    {{- end }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 600
  ttlSecondsAfterFinished: 3600
  template: {{- $pod | nindent 4 }}
{{- end }}
