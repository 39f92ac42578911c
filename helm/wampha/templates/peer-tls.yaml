{{- $full := include "wampha.fullname" . -}}
{{- $own := and .Values.peerTls.enabled (not .Values.peerTls.existingSecret) (not .Values.peerTls.certManager.enabled) -}}
{{- if $own }}
{{- $days := int .Values.peerTls.validityDays -}}
{{- $name := printf "%s-peer-ca" $full -}}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name | default dict -}}
{{- $authority := dict -}}
{{- if hasKey ($old.data | default dict) "tls.key" -}}
{{- $authority = buildCustomCert (get $old.data "tls.crt") (get $old.data "tls.key") -}}
{{- else -}}
{{- $authority = genCAWithKey $name $days (genPrivateKey "ecdsa") -}}
{{- end -}}
# The CA for node certificates. No pod mounts it. Upgrades keep the CA and existing certificates.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "wampha.labels" . | nindent 4 }}
type: kubernetes.io/tls
data:
  tls.crt: {{ $authority.Cert | b64enc }}
  tls.key: {{ $authority.Key | b64enc }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "wampha.peerTlsSecret" . }}
  labels: {{- include "wampha.labels" . | nindent 4 }}
type: Opaque
data:
  ca.crt: {{ $authority.Cert | b64enc }}
  {{- $kept := dict }}
  {{- with lookup "v1" "Secret" .Release.Namespace (include "wampha.peerTlsSecret" .) }}
  {{- if eq (get (.data | default dict) "ca.crt") ($authority.Cert | b64enc) }}
  {{- $kept = omit .data "ca.crt" }}
  {{- end }}
  {{- end }}
  {{- range $node := splitList " " (include "wampha.nodeNames" .) }}
  {{- if not (hasKey $kept (printf "%s.key" $node)) }}
  {{- $names := list $node (printf "%s.%s" $node (include "wampha.peersDomain" $)) }}
  {{- $pair := genSignedCertWithKey $node nil $names $days $authority (genPrivateKey "ecdsa") }}
  {{- $_ := set $kept (printf "%s.crt" $node) ($pair.Cert | b64enc) }}
  {{- $_ := set $kept (printf "%s.key" $node) ($pair.Key | b64enc) }}
  {{- end }}
  {{- end }}
  {{- toYaml $kept | nindent 2 }}
{{- end }}
{{- if and (include "wampha.hasClusterSecret" .) (not .Values.clusterSecret.existingSecret) }}
{{- $old := lookup "v1" "Secret" .Release.Namespace (include "wampha.clusterSecret" .) | default dict }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "wampha.clusterSecret" . }}
  labels: {{- include "wampha.labels" . | nindent 4 }}
type: Opaque
data:
  {{- range $key := list .Values.clusterSecret.key .Values.clusterSecret.oldKey | compact | uniq }}
  {{ $key | quote }}: {{ get ($old.data | default dict) $key | default (randAlphaNum 48 | b64enc) }}
  {{- end }}
{{- end }}
