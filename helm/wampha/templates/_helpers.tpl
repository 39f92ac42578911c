{{/* Names, labels and ports. */}}

{{- define "wampha.fullname" -}}
{{- $name := .Values.nameOverride | default .Chart.Name -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 40 | trimSuffix "-" -}}
{{- else if contains $name .Release.Name -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" (.Release.Name | trunc 33 | trimSuffix "-") $name | trunc 40 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "wampha.selector" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default "wampha" | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "wampha.labels" -}}
{{ include "wampha.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Selects voters and observers, but not the `helm test` pod. */}}
{{- define "wampha.nodes" -}}
{{ include "wampha.selector" . }}
wampha/node: "true"
{{- end -}}

{{- define "wampha.image" -}}
{{- if .Values.image.digest -}}
{{ .Values.image.repository }}@{{ .Values.image.digest }}
{{- else -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}
{{- end -}}

{{- define "wampha.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{ .Values.serviceAccount.name | default (include "wampha.fullname" .) }}
{{- else -}}
{{ .Values.serviceAccount.name | default "default" }}
{{- end -}}
{{- end -}}

{{- define "wampha.peersDomain" -}}
{{ include "wampha.fullname" . }}-peers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{- define "wampha.peersPort" -}}8071{{- end -}}
{{/* The peer ports of workers (config.node.workers). They follow the node's peer port and skip ports that listeners use. */}}
{{- define "wampha.workersPorts" -}}
{{- $workers := dig "node" "workers" 1 .Values.config -}}
{{- if ne (toString $workers) "1" -}}
{{- $first := add1 (int (include "wampha.peersPort" .)) -}}
{{- $last := add $first (eq (toString $workers) "auto" | ternary 32 (int $workers)) (len .Values.listeners) -1 -}}
- {port: {{ $first }}, endPort: {{ $last }}, protocol: TCP}
{{- end -}}
{{- end -}}
{{- define "wampha.monitoringPort" -}}9180{{- end -}}

{{/* The endpoint of a port: (dict "root" $ "port" n). */}}
{{- define "wampha.endpoint" -}}
{{- if .root.Values.ipv6 -}}
tcp6:{{ int .port }}:interface=\:\:
{{- else -}}
tcp:{{ int .port }}
{{- end -}}
{{- end -}}

{{/*
These return "true" or nothing for (dict "root" $ "listener" l): the listener is enabled, uses TLS, or allows anonymous clients.
*/}}
{{- define "wampha.isThere" -}}
{{- if or (not (hasKey .listener "enabled")) .listener.enabled }}true{{ end -}}
{{- end -}}
{{- define "wampha.isEncrypted" -}}
{{- if hasKey .listener "tls" }}{{ if .listener.tls }}true{{ end }}{{ else if .root.Values.tls.enabled }}true{{ end -}}
{{- end -}}

{{- define "wampha.letsAnybodyIn" -}}
{{- with get (.listener.auth | default dict) "anonymous" }}{{ include "wampha.isThere" (dict "listener" .) }}{{ end -}}
{{- end -}}

{{/* "true" if a listener allows anonymous clients, and the values name neither their role nor an authenticator. */}}
{{- define "wampha.hasDefaultRole" -}}
{{- if include "wampha.letsAnybodyIn" . -}}
{{- if not (or .listener.auth.anonymous.role .listener.auth.anonymous.authenticator) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* A listener's port on the client Service. */}}
{{- define "wampha.servicePort" -}}
{{ int (.servicePort | default .port) }}
{{- end -}}

{{/* "true" if a listener accepts WAMP clients. */}}
{{- define "wampha.speaksWamp" -}}
{{- if or (not .protocols) (without .protocols "mqtt") }}true{{ end -}}
{{- end -}}

{{/* The listener for `helm test` and the notes: test.listener if it is enabled and speaks WAMP, otherwise the first such one. */}}
{{- define "wampha.testListener" -}}
{{- $names := list -}}
{{- range $name, $listener := .Values.listeners -}}
{{- if and (include "wampha.isThere" (dict "listener" $listener)) (include "wampha.speaksWamp" $listener) }}{{ $names = append $names $name }}{{ end -}}
{{- end -}}
{{ has .Values.test.listener $names | ternary .Values.test.listener (first $names | default "") }}
{{- end -}}

{{- define "wampha.anyEncrypted" -}}
{{- range $_, $listener := .Values.listeners }}
{{- $at := dict "root" $ "listener" $listener }}
{{- if and (include "wampha.isThere" $at) (include "wampha.isEncrypted" $at) }}true{{ end }}
{{- end -}}
{{- end -}}

{{- define "wampha.configSecret" -}}
{{ include "wampha.fullname" . }}-node-config
{{- end -}}
{{- define "wampha.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-tls" (include "wampha.fullname" .)) }}
{{- end -}}
{{- define "wampha.peerTlsSecret" -}}
{{ .Values.peerTls.existingSecret | default (printf "%s-peer-tls" (include "wampha.fullname" .)) }}
{{- end -}}
{{/* Not empty if the nodes have a shared secret. A generated one stays when TLS is turned on, or old and new pods would refuse each other. */}}
{{- define "wampha.hasClusterSecret" -}}
{{- $onlyTls := and .Values.peerTls.enabled (eq .Values.peerTls.mode "require") -}}
{{- if or (not $onlyTls) .Values.clusterSecret.existingSecret (lookup "v1" "Secret" .Release.Namespace (include "wampha.clusterSecret" .)) }}true{{ end -}}
{{- end -}}
{{- define "wampha.clusterSecret" -}}
{{ .Values.clusterSecret.existingSecret | default (printf "%s-cluster" (include "wampha.fullname" .)) }}
{{- end -}}

{{/* "true" if the values suggest that the CA of the nodes also signs others, and no secret keeps those out. */}}
{{- define "wampha.sharesPeerCa" -}}
{{- with .Values -}}
{{- $own := .peerTls.certManager.issuerRef | default dict -}}
{{- $sameIssuer := and .tls.certManager.enabled (eq (toString $own.name) (toString (.tls.certManager.issuerRef | default dict).name)) -}}
{{- $sharedIssuer := and .peerTls.certManager.enabled (or $sameIssuer (hasSuffix "ClusterIssuer" (toString $own.kind))) -}}
{{- $sameSecret := and .peerTls.existingSecret (eq .peerTls.existingSecret (toString .tls.existingSecret)) -}}
{{- if and .peerTls.enabled (not .clusterSecret.existingSecret) (or $sharedIssuer $sameSecret) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* Base name of a node's certificate and key files: shared, or one pair per pod. */}}
{{- define "wampha.peerTlsPair" -}}
{{- if or .Values.peerTls.certManager.enabled (and .Values.peerTls.existingSecret (not .Values.peerTls.perNode)) -}}
tls
{{- else -}}
$(POD_NAME)
{{- end -}}
{{- end -}}

{{/* Whole days until a PEM certificate expires. Helm cannot parse one, so this finds the second timestamp in its bytes. */}}
{{- define "wampha.daysLeft" -}}
{{- $bytes := regexReplaceAll `-----[^-]+-----|\s` . "" | b64dec -}}
{{- $end := index (regexFindAll `\x17\x0d[0-9]{12}Z|\x18\x0f[0-9]{14}Z` $bytes 2) 1 | substr 2 -1 -}}
{{- $end = eq (len $end) 13 | ternary (print "20" $end) $end -}}
{{ div (sub (mustToDate "20060102150405Z0700" $end | unixEpoch) (now | unixEpoch)) 86400 }}
{{- end -}}

{{/* OpenShift assigns user and group IDs per namespace, and rejects the image's defaults. */}}
{{- define "wampha.podSecurityContext" -}}
{{- $context := .Values.podSecurityContext | default dict -}}
{{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- range $key := list "runAsUser" "runAsGroup" "fsGroup" -}}
{{- if eq (toString (get $context $key)) "10001" }}{{ $context = omit $context $key }}{{ end -}}
{{- end -}}
{{- end -}}
{{- if $context }}{{ toYaml $context }}{{ end -}}
{{- end -}}

{{/* Secret files belong to root and the pod's fsGroup. Without an fsGroup they must be world-readable. */}}
{{- define "wampha.secretMode" -}}
{{ hasKey (include "wampha.podSecurityContext" . | fromYaml) "fsGroup" | ternary "0440" "0444" }}
{{- end -}}

{{/* Maximum number of observers. */}}
{{- define "wampha.observersMax" -}}
{{- if .Values.observers.autoscaling.enabled -}}
{{ int .Values.observers.autoscaling.maxReplicas }}
{{- else -}}
{{ int .Values.observers.replicas }}
{{- end -}}
{{- end -}}

{{/*
The observers' `replicas`, or nothing to leave that field to the autoscaler: a rollback would restore a stored count.
But Kubernetes resets the count to 1 if Helm removes the field. So the chart repeats the live count until that is harmless.
*/}}
{{- define "wampha.observerReplicas" -}}
{{- $name := printf "%s-observer" (include "wampha.fullname" .) -}}
{{- if not .Values.observers.autoscaling.enabled -}}
{{ int .Values.observers.replicas }}
{{- else if $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $count := int (dig "spec" "replicas" 1 $live) -}}
{{- $omitted := dig "metadata" "annotations" "wampha/replicas" "" $live -}}
{{- $autoscaler := lookup "autoscaling/v2" "HorizontalPodAutoscaler" .Release.Namespace $name -}}
{{- if and (ne $count 1) (not $omitted) (or (not $autoscaler) (include "wampha.wouldResetReplicas" $live)) }}{{ $count }}{{ end -}}
{{- end -}}
{{- end -}}

{{/* "true" if removing `replicas` would reset it in this live object. Only server-side apply keeps it, for another owner. */}}
{{- define "wampha.wouldResetReplicas" -}}
{{- $serverSide := false -}}
{{- $shared := false -}}
{{- range .metadata.managedFields -}}
{{- $fields := dig "fieldsV1" "f:spec" (dict) . -}}
{{- if and (eq .operation "Apply") (hasKey $fields "f:selector") }}{{ $serverSide = true }}
{{- else if hasKey $fields "f:replicas" }}{{ $shared = true }}
{{- end -}}
{{- end -}}
{{- if and .metadata.managedFields (not (and $serverSide $shared)) }}true{{ end -}}
{{- end -}}

{{/* Minimum number of nodes. */}}
{{- define "wampha.nodesMin" -}}
{{- $observers := .Values.observers.autoscaling.enabled | ternary .Values.observers.autoscaling.minReplicas .Values.observers.replicas -}}
{{- add (int .Values.voters.replicas) (int $observers) -}}
{{- end -}}

{{/* The names of all nodes, separated by spaces. */}}
{{- define "wampha.nodeNames" -}}
{{- $full := include "wampha.fullname" . -}}
{{- $names := list -}}
{{- range until (int .Values.voters.replicas) }}{{ $names = append $names (printf "%s-%d" $full .) }}{{ end -}}
{{- range until (int (include "wampha.observersMax" .)) }}{{ $names = append $names (printf "%s-observer-%d" $full .) }}{{ end -}}
{{ join " " $names }}
{{- end -}}

{{/*
Seconds that a stopping node keeps serving. Before 1.34, Kubernetes ignores `minReadySeconds` with the Parallel policy and stops
the next pod as soon as the previous one is ready. On those versions this delay replaces it.
*/}}
{{- define "wampha.preStopSeconds" -}}
{{- if semverCompare "<1.34.0-0" .Capabilities.KubeVersion.Version -}}
{{ max (int .Values.preStopSeconds) (int .Values.minReadySeconds) }}
{{- else -}}
{{ int .Values.preStopSeconds }}
{{- end -}}
{{- end -}}

{{/* Seconds from the stop request to SIGKILL: the preStop delay, the drain deadline, and 5 more. */}}
{{- define "wampha.graceSeconds" -}}
{{- $drain := dig "node" "drain" (dict) .Values.config -}}
{{- add (int (include "wampha.preStopSeconds" .)) (ceil (float64 (get $drain "deadline_s" | default 25))) 5 -}}
{{- end -}}

{{/* Labels that the alerts and the dashboard use: `job` is the release, `instance` the node. */}}
{{- define "wampha.job" -}}
{{ .Release.Namespace }}/{{ include "wampha.fullname" . }}
{{- end -}}
{{- define "wampha.relabelings" -}}
- {targetLabel: job, replacement: {{ include "wampha.job" . }}}
- {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- end -}}
