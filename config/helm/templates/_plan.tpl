{{/* The state that the Jobs bring about, as JSON. src/tools/own/kubernetes/plan.rs reads it. */}}
{{- define "vltava.plan" -}}
{{- $name := include "vltava.name" . }}

{{- $pools := list }}{{ $settings := list }}
{{- range include "vltava.pools" . | fromJsonArray }}
  {{- range $key, $value := .config }}
    {{- if not (kindIs "invalid" $value) }}{{ $settings = append $settings (list $key (include "vltava.text" $value)) }}{{ end }}
  {{- end }}
  {{- $pools = append $pools (dict "name" .name "replicas" .replicas "size" .storage.size "identity" .identity) }}
{{- end }}

{{- $passwords := list }}{{ $users := list }}
{{- if .Values.auth.enabled }}{{ $passwords = list (printf "%s-nodes" $name) }}{{ end }}
{{- range $user, $given := .Values.users }}
  {{- if not (kindIs "invalid" $given) }}
    {{- $secret := $given.passwordSecret | default (dict "name" (printf "%s-user-%s" $name $user)) }}
    {{- if not $given.passwordSecret }}{{ $passwords = append $passwords $secret.name }}{{ end }}
    {{- $rules := list }}
    {{- range $acl := $given.acls }}
      {{- range $acl.operations }}
        {{- $rules = append $rules (dict "resource" $acl.resource "name" ($acl.name | default "kafka-cluster")
              "pattern" ($acl.pattern | default "literal") "operation" .
              "permission" ($acl.permission | default "allow") "host" ($acl.host | default "*")) }}
      {{- end }}
    {{- end }}
    {{- $users = append $users (dict "name" $user "secret" $secret.name "key" ($secret.key | default "password") "acls" $rules) }}
  {{- end }}
{{- end }}

{{- $topics := list }}
{{- range $topic, $given := .Values.topics }}
  {{- if not (kindIs "invalid" $given) }}
    {{- $config := dict }}
    {{- range $key, $value := $given.config }}
      {{- if not (kindIs "invalid" $value) }}{{ $_ := set $config $key (include "vltava.text" $value) }}{{ end }}
    {{- end }}
    {{- $topics = append $topics (dict "name" $topic "partitions" $given.partitions "replicas" $given.replicas "config" $config) }}
  {{- end }}
{{- end }}

{{- $plan := dict
  "name" $name
  "domain" (include "vltava.domain" .)
  "selector" (printf "app.kubernetes.io/name=vltava,app.kubernetes.io/instance=%s,app.kubernetes.io/component=node" .Release.Name)
  "labels" (include "vltava.instance" . | fromYaml)
  "brokers" (printf "%s%s:9091" $name (include "vltava.domain" .))
  "controllers" (include "vltava.controllers" .)
  "pools" $pools
  "settings" (uniq $settings)
  "timeoutSeconds" .Values.jobs.timeoutSeconds
  "ignoreRacks" .Values.scaling.ignoreRacks
  "fillNewBrokers" .Values.scaling.fillNewBrokers
  "evicts" (eq .Values.updateStrategy "OnDelete")
  "passwords" $passwords
  "topics" $topics }}
{{- if .Values.auth.enabled }}{{ $_ := set $plan "users" $users }}{{ end }}
{{- with .Values.scaling.throttle }}{{ $_ := set $plan "throttle" . }}{{ end }}
{{- toPrettyJson $plan }}
{{- end }}
