{{- /* The files are links to config/prometheus and config/grafana. `helm package` includes their contents. */}}
{{- $name := include "vltava.name" . }}
{{- $monitoring := .Values.monitoring }}
{{- if $monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "vltava.metadata" (list . $name) | nindent 2 }}
    {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "vltava.nodes" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ $monitoring.interval }}
      relabelings:
        {{- /* The alerts select this job. A pod's name outlives its address. */}}
        - {action: replace, targetLabel: job, replacement: vltava}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}

{{- if $monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "vltava.metadata" (list . $name) | nindent 2 }}
    {{- with $monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- $rules := .Files.Get "files/alerts.yml" | fromYaml }}
  {{- if not $rules.groups }}{{ fail "monitoring.alerts: files/alerts.yml is missing in this copy of the chart" }}{{ end }}
  {{- toYaml $rules | nindent 2 }}
{{- end }}

{{- if $monitoring.dashboards }}
{{- range $path, $_ := .Files.Glob "files/dashboards/*.json" }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "vltava.metadata" (list $ (printf "%s-dashboard-%s" $name (base $path | trimSuffix ".json"))) | nindent 2 }}
    {{- with $monitoring.dashboardLabels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  vltava-{{ base $path }}: {{ $.Files.Get $path | quote }}
{{- else }}
{{- fail "monitoring.dashboards: files/dashboards is missing in this copy of the chart" }}
{{- end }}
{{- end }}
