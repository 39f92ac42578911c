{{- $full := include "wampha.fullname" . -}}
{{- if and .Values.peerTls.enabled .Values.peerTls.certManager.enabled }}
{{- with .Values.peerTls.certManager -}}
# One certificate lists all nodes. When nodes are added, cert-manager reissues it and no node restarts.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "wampha.peerTlsSecret" $ | quote }}
  labels: {{- include "wampha.labels" $ | nindent 4 }}
spec:
  secretName: {{ include "wampha.peerTlsSecret" $ | quote }}
  issuerRef: {{- toYaml .issuerRef | nindent 4 }}
  duration: {{ .duration }}
  renewBefore: {{ .renewBefore }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  commonName: {{ $full | quote }}
  dnsNames: {{- splitList " " (include "wampha.nodeNames" $) | toYaml | nindent 4 }}
{{- end }}
{{- end }}
{{- if and (include "wampha.anyEncrypted" .) .Values.tls.certManager.enabled }}
---
{{- with .Values.tls.certManager }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "wampha.tlsSecret" $ | quote }}
  labels: {{- include "wampha.labels" $ | nindent 4 }}
spec:
  secretName: {{ include "wampha.tlsSecret" $ | quote }}
  issuerRef: {{- toYaml .issuerRef | nindent 4 }}
  duration: {{ .duration }}
  renewBefore: {{ .renewBefore }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth]
  dnsNames:
    {{- if .serviceNames }}
    - {{ $full | quote }}
    - {{ $full }}.{{ $.Release.Namespace }}
    - {{ $full }}.{{ $.Release.Namespace }}.svc
    - {{ $full }}.{{ $.Release.Namespace }}.svc.{{ $.Values.clusterDomain }}
    - "*.{{ include "wampha.peersDomain" $ }}"
    {{- end }}
    {{- with .dnsNames }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
