{{/* A description of the voters' persistent volumes, or nothing. */}}
{{- define "wampha.storage" -}}
{{- with .Values.persistence -}}
{{- if eq (toString .enabled) "auto" -}}
{{- /* Keep the answer, because many templates need it. */ -}}
{{- $_ := set . "enabled" (not (empty (include "wampha.autoStorage" $))) -}}
{{- end -}}
{{- if .enabled -}}
{{ required "persistence.size is missing. Set it, for example to 2Gi" .size }} of {{ .storageClass | default "the default class" }}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
"true" if `auto` gives volumes. That is safe only if `wampha.checkVolumes` can see a running release.
Without a cluster, `lookup` returns nothing. With one, even an empty list has keys.
*/}}
{{- define "wampha.autoStorage" -}}
{{- if not (hasKey (.Values.config.node | default dict) "data_dir") -}}
{{- if not (lookup "apps/v1" "StatefulSet" .Release.Namespace "") -}}
{{- fail "persistence.enabled is auto, but Helm cannot see if this release already runs without volumes. Kubernetes cannot add them to a running release. For a new release, or one that has volumes, set persistence.enabled=true. For one that runs without them, set persistence.enabled=false, and add them later: docs/operate/kubernetes.md#persistence" -}}
{{- end -}}
true
{{- end -}}
{{- end -}}

{{/* Reject a change of the running voters' volumes: (dict "root" $ "live" the existing StatefulSet, or nothing). */}}
{{- define "wampha.checkVolumes" -}}
{{- $before := dig "metadata" "annotations" "wampha/storage" "" .live -}}
{{- $after := include "wampha.storage" .root -}}
{{- $orphan := printf "kubectl delete statefulset %s --namespace %s --cascade=orphan" (include "wampha.fullname" .root) .root.Release.Namespace -}}
{{- if and .live (not $before) $after -}}
{{- fail (printf "this release runs without volumes, and Kubernetes cannot add them to a StatefulSet. Upgrade with persistence.enabled=false, which keeps the data in memory. To add the volumes afterwards, follow docs/operate/kubernetes.md#persistence: run %s (the pods keep running), and upgrade with persistence.enabled=true" $orphan) -}}
{{- end -}}
{{- if and .live (ne $before $after) -}}
{{- fail (printf "persistence changes the voters' volumes from %q to %q, but Kubernetes cannot change the volumes of a StatefulSet. If you have only omitted this release's values, repeat the upgrade with --reuse-values or your values file. To change the volumes on purpose, follow docs/operate/kubernetes.md#persistence: upgrade the image first, run %s (the pods keep running), and repeat this upgrade" $before ($after | default "none") $orphan) -}}
{{- end -}}
{{- end -}}

{{/* Reject a class while claims still wait for another one. Kubernetes would keep those claims, and their pods `Pending`. */}}
{{- define "wampha.checkClaims" -}}
{{- if and (include "wampha.storage" .) .Values.persistence.storageClass -}}
{{- $full := include "wampha.fullname" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $class := .Values.persistence.storageClass -}}
{{- $waiting := list -}}
{{- range until (int .Values.voters.replicas) -}}
{{- $name := printf "wampha-data-%s-%d" $full . -}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $namespace $name | default dict -}}
{{- if and (eq (dig "status" "phase" "" $claim) "Pending") (ne (dig "spec" "storageClassName" "" $claim) $class) -}}
{{- $waiting = append $waiting $name -}}
{{- end -}}
{{- end -}}
{{- if $waiting -}}
{{- fail (printf "persistence.storageClass is %q, but pending claims still wait for another class, and Kubernetes would keep them. They hold no data. Delete them, and try again: kubectl delete statefulset %s --namespace %s --cascade=orphan --ignore-not-found && kubectl delete pvc --namespace %s %s" $class $full $namespace $namespace (join " " $waiting)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
