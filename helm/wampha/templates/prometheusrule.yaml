{{- with .Values.monitoring.rules }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "wampha.fullname" $ | quote }}
  labels: {{- include "wampha.labels" $ | nindent 4 }}
    {{- with .labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- $groups := $.Files.Get "files/alerts.yaml" | replace "JOB" (include "wampha.job" $) | replace "NODES" (include "wampha.nodesMin" $) | fromYaml }}
{{- /* Aggregating queries drop `namespace`, but the Prometheus operator routes alerts by that label. */}}
{{- range $group := $groups.groups }}
{{- range $rule := $group.rules }}
{{- $_ := set $rule "labels" (merge (dict) $.Values.monitoring.rules.alertLabels $rule.labels (dict "namespace" $.Release.Namespace)) }}
{{- end }}
{{- end }}
spec: {{- toYaml $groups | nindent 2 }}
{{- end }}
{{- end }}
