{{- $full := include "wampha.fullname" . -}}
{{- $own := and .Values.peerTls.enabled (not .Values.peerTls.existingSecret) (not .Values.peerTls.certManager.enabled) -}}
{{- if $own }}
{{- $days := int .Values.peerTls.validityDays -}}
{{- $name := printf "%s-peer-ca" $full -}}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name | default dict -}}
{{- $authorityDays := 36500 -}}
{{- $authority := dict -}}
{{- $kept := dict -}}
{{- if hasKey ($old.data | default dict) "tls.key" -}}
{{- $authority = buildCustomCert (get $old.data "tls.crt") (get $old.data "tls.key") -}}
{{- $issued := (lookup "v1" "Secret" .Release.Namespace (include "wampha.peerTlsSecret" .) | default dict).data | default dict -}}
{{- if eq (get $issued "ca.crt") ($authority.Cert | b64enc) -}}
{{- $kept = omit $issued "ca.crt" -}}
{{- else if lt (int (include "wampha.daysLeft" $authority.Cert)) $days -}}
{{- /* A renewal extends a CA that would end first. Its name and key stay, so it still verifies the old certificates. */ -}}
{{- $authority = genCAWithKey $name $authorityDays $authority.Key -}}
{{- end -}}
{{- else -}}
{{- $authority = genCAWithKey $name $authorityDays (genPrivateKey "ecdsa") -}}
{{- end -}}
{{- /* No certificate outlives the CA. */ -}}
{{- $days = int (max 1 (min $days (int (include "wampha.daysLeft" $authority.Cert)))) -}}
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
  name: {{ include "wampha.peerTlsSecret" . | quote }}
  labels: {{- include "wampha.labels" . | nindent 4 }}
type: Opaque
data:
  ca.crt: {{ $authority.Cert | b64enc }}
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
  name: {{ include "wampha.clusterSecret" . | quote }}
  labels: {{- include "wampha.labels" . | nindent 4 }}
type: Opaque
data:
  {{- range $key := list .Values.clusterSecret.key .Values.clusterSecret.oldKey | compact | uniq }}
  {{ $key | quote }}: {{ get ($old.data | default dict) $key | default (randAlphaNum 48 | b64enc) }}
  {{- end }}
{{- end }}
