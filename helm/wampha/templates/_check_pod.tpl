{{/*
The pod that checks the configuration (files/check.py). It has the nodes' image, variables and mounts, but runs before
Helm creates anything. So it must start without the release's Secrets, and without those that are created later.
*/}}
{{- define "wampha.checkPod" -}}
{{- $full := include "wampha.fullname" . -}}
{{- $first := printf "%s-0" $full -}}
{{- $incomplete := not (empty (include "wampha.inputsComeLater" .)) -}}
{{- $plan := dict "file" "/etc/wampha/config.yaml" "nodes" (list $first) "substitutes" (dict) "mounts" (list) "variables" (list) "incomplete" $incomplete -}}
{{- if and .Values.peerTls.enabled .Values.peerTls.existingSecret -}}
{{- $_ := set $plan "nodes" (slice (include "wampha.nodeNames" . | splitList " ") 0 (int (include "wampha.nodesMin" .))) -}}
{{- end -}}
{{- $at := dict "root" . "plan" $plan -}}
{{- $variables := include "wampha.checkEnvironment" $at -}}
{{- $storage := include "wampha.checkStorage" $at | fromYaml -}}
metadata:
  {{- $ours := dict "app.kubernetes.io/component" "check" "sidecar.istio.io/inject" "false" }}
  labels: {{- merge $ours (include "wampha.selector" . | fromYaml) (omit (.Values.podLabels | default dict) "wampha/node") | toYaml | nindent 4 }}
  # A mesh's sidecar would keep the Job running.
  annotations: {linkerd.io/inject: disabled}
spec:
  restartPolicy: Never
  {{- if or (not .Values.serviceAccount.create) (lookup "v1" "ServiceAccount" .Release.Namespace (include "wampha.serviceAccount" .)) }}
  {{- if not (and $incomplete .Release.IsInstall) }}
  serviceAccountName: {{ include "wampha.serviceAccount" . | quote }}
  {{- end }}
  {{- end }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with include "wampha.podSecurityContext" . }}
  securityContext: {{- . | nindent 4 }}
  {{- end }}
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.nodeSelector }}
  nodeSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with (.Values.affinity | default dict).nodeAffinity }}
  affinity: {nodeAffinity: {{ toJson . }}}
  {{- end }}
  containers:
    - name: wampha
      image: {{ include "wampha.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      command:
        - /opt/wampha/bin/python3
        - -c
        - |
          {{- .Files.Get "files/check.py" | nindent 10 }}
        - {{ toJson $plan | quote }}
      env: {{- $variables | nindent 8 }}
      terminationMessagePolicy: FallbackToLogsOnError
      # Small requests, so that the pod fits into a full cluster.
      resources:
        requests: {cpu: 100m, memory: 64Mi}
        {{- with (.Values.voters.resources | default dict).limits }}
        limits: {{- toYaml . | nindent 10 }}
        {{- end }}
      {{- with .Values.securityContext }}
      securityContext: {{- toYaml . | nindent 8 }}
      {{- end }}
      volumeMounts: {{- toYaml $storage.mounts | nindent 8 }}
  volumes: {{- toYaml $storage.volumes | nindent 4 }}
{{- end -}}

{{/* "true" if a Secret or ConfigMap may change after the check. A parent chart can do that in the same upgrade. */}}
{{- define "wampha.inputsComeLater" -}}
{{- if or (not .Values.secrets.mustExist) (contains "/charts/" .Template.BasePath) }}true{{ end -}}
{{- end -}}

{{/* The first voter's variables. Adds the names of those that may be missing to the plan: (dict "root" $ "plan" plan). */}}
{{- define "wampha.checkEnvironment" -}}
{{- $plan := .plan -}}
{{- $entries := include "wampha.environment" .root | fromYamlArray -}}
{{- range $entry := $entries -}}
{{- $from := $entry.valueFrom | default dict -}}
{{- $reference := $from.secretKeyRef | default $from.configMapKeyRef -}}
{{- if eq $entry.name "POD_NAME" -}}
{{- $_ := set (unset $entry "valueFrom") "value" (first $plan.nodes) -}}
{{- else if and (hasPrefix "WAMPHA_CLUSTER_SECRET" $entry.name) (not $.root.Values.clusterSecret.existingSecret) -}}
{{- $_ := set (unset $entry "valueFrom") "value" (sha256sum $entry.name) -}}
{{- else if $reference -}}
{{- $_ := set $reference "optional" true -}}
{{- if or $plan.incomplete (not $from.secretKeyRef) (not (lookup "v1" "Secret" $.root.Release.Namespace $reference.name)) -}}
{{- $_ := set $plan "variables" (append $plan.variables $entry.name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $entries -}}
{{- end -}}

{{/*
The nodes' `mounts` and `volumes`. Adds the paths of the user's volumes to the plan: (dict "root" $ "plan" plan).
A volume that could keep the pod from starting, such as a claim that is in use, becomes an empty directory.
*/}}
{{- define "wampha.checkStorage" -}}
{{- $plan := .plan -}}
{{- $values := .root.Values -}}
{{- $issued := dict "peer-tls" (not $values.peerTls.existingSecret) "tls" (not $values.tls.existingSecret) -}}
{{- $ofNodes := dict -}}
{{- range include "wampha.volumes" .root | fromYamlArray }}{{ $_ := set $ofNodes .name . }}{{ end -}}
{{- $mounts := include "wampha.mounts" .root | fromYamlArray -}}
{{- $volumes := dict -}}
{{- range $mount := $mounts -}}
{{- $volume := pick (get $ofNodes $mount.name | default dict) "secret" "configMap" "projected" "downwardAPI" "hostPath" "image" -}}
{{- if eq $mount.name "config" -}}
{{- $_ := set $volume.secret "secretName" (printf "%s-check" (include "wampha.fullname" $.root)) -}}
{{- $_ := set $volume.secret "items" (list (dict "key" "proposed.yaml" "path" "config.yaml")) -}}
{{- else if and (get $issued $mount.name) (hasPrefix "/etc/wampha-tls/" $mount.mountPath) -}}
{{- $volume = dict -}}
{{- $_ := unset $mount "readOnly" -}}
{{- $_ := set $plan.substitutes (base $mount.mountPath) $mount.mountPath -}}
{{- else if not (has $mount.name (list "run" "wampha-tmp" "wampha-data")) -}}
{{- $_ := set $plan "mounts" (append $plan.mounts $mount.mountPath) -}}
{{- range $source := prepend (dig "projected" "sources" list $volume) $volume -}}
{{- range values (pick $source "secret" "configMap") }}{{ $_ := set . "optional" true }}{{ end -}}
{{- end -}}
{{- end -}}
{{- $_ := set $volumes $mount.name (merge (dict "name" $mount.name) ($volume | default (dict "emptyDir" (dict)))) -}}
{{- end -}}
{{- if hasKey ($values.podAnnotations | default dict) "vault.hashicorp.com/agent-inject" -}}
{{- $_ := set $plan "mounts" (append $plan.mounts (get $values.podAnnotations "vault.hashicorp.com/secret-volume-path" | default "/vault/secrets")) -}}
{{- end -}}
{{- $sorted := list -}}
{{- range $volumes }}{{ $sorted = append $sorted . }}{{ end -}}
{{- dict "mounts" $mounts "volumes" $sorted | toYaml -}}
{{- end -}}
