{{/* Names, labels and lists that several objects share. Templates that return data return it as JSON. */}}

{{- define "vltava.name" -}}
{{ .Values.name | default .Release.Name }}
{{- end }}

{{/* The end of each node's host name. */}}
{{- define "vltava.domain" -}}
.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "vltava.instance" -}}
app.kubernetes.io/name: vltava
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "vltava.labels" -}}
{{ include "vltava.instance" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
vltava/cluster: {{ include "vltava.name" . | quote }}
{{- end }}

{{/* The place of this chart among the dependencies of another. Empty: it is installed by itself. */}}
{{- define "vltava.dependency" -}}
{{ .Template.BasePath | trimSuffix "/templates" | splitList "/charts/" | rest | join "/" }}
{{- end }}

{{/*
The labels that select the pods of all nodes. Clusters that share a release differ in their names. The first Job adds
that label to the pods of an earlier chart.
*/}}
{{- define "vltava.nodes" -}}
{{ include "vltava.instance" . }}
app.kubernetes.io/component: node
{{- if or .Values.name (include "vltava.dependency" .) }}
vltava/cluster: {{ include "vltava.name" . | quote }}
{{- end }}
{{- end }}

{{- define "vltava.brokers" -}}
{{ include "vltava.nodes" . }}
vltava/broker: "true"
{{- end }}

{{/* The metadata of an object. Takes the root and the object's name. */}}
{{- define "vltava.metadata" -}}
{{- $root := index . 0 -}}
name: {{ index . 1 | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "vltava.labels" $root | nindent 2 }}
  {{- /* By this label a Job tells the chart's objects from copies of them. */}}
  {{- if le (len (index . 1)) 63 }}
  vltava/object: {{ index . 1 | quote }}
  {{- end }}
{{- end }}

{{- define "vltava.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (include "vltava.text" .Values.image.tag) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{/* A value as the text of a setting. Helm reads numbers as floats, and would print large ones with an exponent. */}}
{{- define "vltava.text" -}}
{{- if kindIs "float64" . }}{{ toJson . }}{{ else if kindIs "slice" . }}{{ join "," . }}{{ else }}{{ . }}{{ end -}}
{{- end }}

{{/* The security protocol of all listeners. */}}
{{- define "vltava.protocol" -}}
{{ ternary "SASL_" "" .Values.auth.enabled }}{{ ternary "SSL" "PLAINTEXT" .Values.tls.enabled }}
{{- end }}

{{- define "vltava.tlsSecret" -}}
{{ .Values.tls.secret | default (printf "%s-tls" (include "vltava.name" .)) }}
{{- end }}

{{/* The pools that have pods, each with the values that it inherits. */}}
{{- define "vltava.pools" -}}
{{- $pools := list }}
{{- range $key, $pool := .Values.pools }}
  {{- if and $pool (gt (int $pool.replicas) 0) }}
    {{- $full := pick $.Values "resources" "nodeSelector" "tolerations" "affinity" | deepCopy }}
    {{- range $name, $value := $pool }}{{ $_ := set $full $name $value }}{{ end }}
    {{- range $name := list "config" "storage" "podAnnotations" }}
      {{- $merged := get $.Values $name | default dict | deepCopy }}
      {{- range $inner, $value := get $pool $name | default dict }}{{ $_ := set $merged $inner $value }}{{ end }}
      {{- $_ := set $full $name $merged }}
    {{- end }}
    {{- $_ := set $full "key" $key }}
    {{- $_ := set $full "name" (printf "%s-%s" (include "vltava.name" $) $key) }}
    {{- $_ := set $full "identity" (dict "firstId" $pool.firstId "protocol" (include "vltava.protocol" $)
          "broker" (has "broker" $pool.roles) "controller" (has "controller" $pool.roles)) }}
    {{- $pools = append $pools $full }}
  {{- end }}
{{- end }}
{{- toJson $pools }}
{{- end }}

{{/* All nodes, each with its pod, id, pool and roles. */}}
{{- define "vltava.members" -}}
{{- $members := list }}
{{- range $pool := include "vltava.pools" . | fromJsonArray }}
  {{- range $index := until (int $pool.replicas) }}
    {{- $members = append $members (dict "pod" (printf "%s-%d" $pool.name $index) "pool" $pool.key
          "id" (add (int $pool.firstId) $index | toString)
          "broker" $pool.identity.broker "controller" $pool.identity.controller) }}
  {{- end }}
{{- end }}
{{- toJson $members }}
{{- end }}

{{/* The addresses of all controllers. */}}
{{- define "vltava.controllers" -}}
{{- $addresses := list }}
{{- range include "vltava.members" . | fromJsonArray }}
  {{- if .controller }}{{ $addresses = append $addresses (printf "%s%s:9090" .pod (include "vltava.domain" $)) }}{{ end }}
{{- end }}
{{- join "," $addresses }}
{{- end }}

{{/* Whether a broker reads its external address from its Service. Empty: no. */}}
{{- define "vltava.readsService" -}}
{{- with .Values.external }}{{ if and .enabled (or (eq .type "NodePort") (not .host)) }}true{{ end }}{{ end -}}
{{- end }}
