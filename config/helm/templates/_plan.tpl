{{/* The state that the Jobs bring about, as JSON. src/own_tools/kubernetes/plan.rs reads it. */}}
{{- define "vltava.plan" -}}
{{- $name := include "vltava.name" . }}

{{- $variables := dict }}{{ $secrets := list }}
{{- range .Values.env }}
  {{- $isKnown := not (or .valueFrom (contains "$(" (.value | default ""))) }}
  {{- $_ := set $variables .name (ternary (.value | default "") (printf "${env:%s}" .name) $isKnown) }}
  {{- with (.valueFrom | default dict).secretKeyRef }}
    {{- if not .optional }}{{ $secrets = append $secrets (list .name (toString .key)) }}{{ end }}
  {{- end }}
{{- end }}
{{- with .Values.tls.secret }}{{ $secrets = concat $secrets (list (list . "tls.key") (list . "ca.crt")) }}{{ end }}
{{- with and .Values.external.enabled .Values.external.tlsSecret }}{{ $secrets = append $secrets (list . "tls.key") }}{{ end }}

{{- $pools := list }}{{ $settings := list }}
{{- range include "vltava.pools" . | fromJsonArray }}
  {{- range $key, $value := .config }}
    {{- if not (kindIs "invalid" $value) }}{{ $settings = append $settings (list $key (include "vltava.text" $value)) }}{{ end }}
  {{- end }}
  {{- $advertised := include "vltava.advertised" (list $ .) | replace "{address}" "external:{port}" | replace "{port}" "9094"
        | replace "{pod}" (print .name "-0") | replace "{id}" "0" }}
  {{- $pools = append $pools (dict "name" .name "replicas" .replicas "size" .storage.size "identity" .identity
        "class" (.storage.className | default "") "template" (include "vltava.checksum" (list $ .))
        "properties" (include "vltava.serverProperties" (list $ .))
        "variables" (set (deepCopy $variables) "KAFKA_ADVERTISED_LISTENERS" $advertised)) }}
{{- end }}

{{- $names := dict "Service" list "PodDisruptionBudget" list }}{{ $external := dict }}
{{- range $file := list "services" "external" "budgets" }}
  {{- range include (printf "%s/%s.yaml" $.Template.BasePath $file) $ | splitList "\n---\n" }}
    {{- $object := fromYaml . }}
    {{- with $object.Error }}{{ fail . }}{{ end }}
    {{- if hasKey $names ($object.kind | default "") }}
      {{- $_ := set $names $object.kind (append (get $names $object.kind) $object.metadata.name) }}
      {{- range $object.spec.ports }}
        {{- if or .nodePort $object.spec.loadBalancerClass }}
          {{- $_ := set $external $object.metadata.name
                (dict "nodePort" (int .nodePort) "class" ($object.spec.loadBalancerClass | default "")) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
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
  "chart" (include "vltava.dependency" .)
  "secrets" (ternary list $secrets (ne "" (include "vltava.dependency" .)))
  "services" $names.Service
  "budgets" $names.PodDisruptionBudget
  "external" $external
  "readsServices" (ne "" (include "vltava.readsService" .))
  "passwords" $passwords
  "topics" $topics }}
{{- if .Values.auth.enabled }}{{ $_ := set $plan "users" $users }}{{ end }}
{{- with .Values.scaling.throttle }}{{ $_ := set $plan "throttle" . }}{{ end }}
{{- toPrettyJson $plan }}
{{- end }}
