{{/* The settings of nodes and of tools. */}}

{{/* A map as a properties file. */}}
{{- define "vltava.properties" -}}
{{- range $key, $value := . }}
{{- if not (kindIs "invalid" $value) }}
{{ $key }}={{ include "vltava.text" $value | replace "\\" "\\\\" | replace "\n" "\\n" | replace "\r" "\\r" }}
{{- end }}
{{- end }}
{{- end }}

{{/* The login of nodes and Jobs, without its final semicolon. */}}
{{- define "vltava.login" -}}
org.apache.kafka.common.security.plain.PlainLoginModule required username="vltava-node" password="${env:NODE_PASSWORD}"
{{- end }}

{{/*
The settings of a pool, as JSON. Takes the root and the pool. Nothing here may depend on the number of nodes beyond
three, because a change restarts the pool. The pod adds its id, its rack and its advertised listeners.
*/}}
{{- define "vltava.settings" -}}
{{- $root := index . 0 }}{{ $pool := index . 1 }}{{ $values := $root.Values }}
{{- $name := include "vltava.name" $root }}
{{- $protocol := include "vltava.protocol" $root }}
{{- $brokers := 0 }}
{{- range include "vltava.members" $root | fromJsonArray }}{{ if .broker }}{{ $brokers = add1 $brokers }}{{ end }}{{ end }}
{{- $replicas := min 3 $brokers }}{{ $inSync := max 1 (sub $replicas 1) }}

{{- $listeners := list }}
{{- if $pool.identity.broker }}
  {{- $listeners = list "CLIENTS://:9092" "NODES://:9091" }}
  {{- if $values.external.enabled }}{{ $listeners = append $listeners "EXTERNAL://:9094" }}{{ end }}
{{- end }}
{{- if $pool.identity.controller }}{{ $listeners = append $listeners "CONTROLLER://:9090" }}{{ end }}

{{- $all := dict
  "process.roles" (sortAlpha $pool.roles)
  "log.dirs" "/var/lib/kafka/data/logs"
  "listeners" $listeners
  "listener.security.protocol.map" (printf "CLIENTS:%[1]s,NODES:%[1]s,EXTERNAL:%[1]s,CONTROLLER:%[1]s" $protocol)
  "controller.listener.names" "CONTROLLER"
  "controller.quorum.bootstrap.servers" "${dir:/mnt/shared/config:controllers}"
  "controller.quorum.auto.format.enable" true
  "safe.shutdown.timeout.ms" (mul 1000 (sub (int $values.terminationGracePeriodSeconds) 45))
  "metrics.prometheus.listener" ":9404"
  "default.replication.factor" $replicas
  "min.insync.replicas" $inSync
  "log.flush.interval.messages" 1
  "offsets.topic.replication.factor" $replicas
  "transaction.state.log.replication.factor" $replicas
  "transaction.state.log.min.isr" $inSync
  "share.coordinator.state.topic.replication.factor" $replicas
  "share.coordinator.state.topic.min.isr" $inSync }}
{{- /* Without a quorum the container must go on running, or nobody could order a recovery in it. */}}
{{- $_ := set $all "initial.broker.registration.timeout.ms" "2147483647" }}
{{- if $pool.identity.broker }}{{ $_ := set $all "inter.broker.listener.name" "NODES" }}{{ end }}
{{- if $pool.identity.controller }}{{ $_ := set $all "controller.quorum.auto.join.enable" true }}{{ end }}
{{- if $pool.identity.controller }}{{ $_ := set $all "undo.initial.window.ms" "21600000" }}{{ end }}

{{- if $values.tls.enabled }}
  {{- /* No principal comes from these certificates, so a new one may have other names. */}}
  {{- $all = merge $all (dict
    "ssl.keystore.type" "PEM" "ssl.keystore.location" "/etc/vltava/tls"
    "ssl.truststore.type" "PEM" "ssl.truststore.location" "/etc/vltava/tls/ca.crt"
    "ssl.allow.dn.changes" true "ssl.allow.san.changes" true) }}
  {{- if and $pool.identity.broker $values.external.enabled $values.external.tlsSecret }}
    {{- $_ := set $all "listener.name.external.ssl.keystore.location" "/etc/vltava/external-tls" }}
  {{- end }}
{{- end }}

{{- if $values.auth.enabled }}
  {{- /* Nodes use PLAIN: the users of SCRAM are in the metadata, which an empty node does not have yet. */}}
  {{- $login := printf "%s user_vltava-node=\"${env:NODE_PASSWORD}\";" (include "vltava.login" $root) }}
  {{- $all = merge $all (dict
    "authorizer.class.name" "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    "super.users" (prepend $values.auth.superUsers "User:vltava-node" | join ";")
    "sasl.enabled.mechanisms" "PLAIN"
    "sasl.mechanism.inter.broker.protocol" "PLAIN"
    "sasl.mechanism.controller.protocol" "PLAIN"
    "listener.name.controller.plain.sasl.jaas.config" $login) }}
  {{- if $pool.identity.broker }}
    {{- $_ := set $all "listener.name.nodes.plain.sasl.jaas.config" $login }}
    {{- range ternary (list "clients" "external") (list "clients") $values.external.enabled }}
      {{- $_ := set $all (printf "listener.name.%s.sasl.enabled.mechanisms" .) "SCRAM-SHA-512" }}
      {{- $_ := set $all (printf "listener.name.%s.scram-sha-512.sasl.jaas.config" .)
            "org.apache.kafka.common.security.scram.ScramLoginModule required;" }}
    {{- end }}
  {{- end }}
{{- end }}

{{- range $web := list (list "console" "console" 8080) (list "schemas" "schema.registry" 8081) }}
  {{- $own := get $values (index $web 0) }}{{ $prefix := index $web 1 }}
  {{- if and $pool.identity.broker $own.enabled }}
    {{- $service := printf "%s-%s" $name (index $web 0) }}
    {{- $long := printf "%s%s" $service (include "vltava.domain" $root) }}
    {{- $all = merge $all (dict
      (print $prefix ".listener") (printf "0.0.0.0:%d" (index $web 2))
      (print $prefix ".broker.listener") "CLIENTS"
      (print $prefix ".security.protocol") (ternary "SSL" "PLAINTEXT" $values.tls.enabled)
      (print $prefix ".plaintext.passwords") (toString $own.plaintextPasswords)
      (print $prefix ".host.names") (concat $own.hostNames
        (list $service (trimSuffix ".svc" $long) $long (printf "%s.%s" $long $values.clusterDomain)))) }}
  {{- end }}
{{- end }}
{{- if and $pool.identity.broker $values.schemas.enabled }}{{ $_ := set $all "rest.enable" $values.schemas.rest }}{{ end }}

{{- range $key, $value := $pool.config }}{{ $_ := set $all $key $value }}{{ end }}
{{- toJson $all }}
{{- end }}

{{/* The same as a file. */}}
{{- define "vltava.serverProperties" -}}
{{ include "vltava.properties" (include "vltava.settings" . | fromJson) | trim }}
{{ end }}

{{/* The advertised listeners of a pool. `vltava kubernetes node` fills in the words in braces. */}}
{{- define "vltava.advertised" -}}
{{- $root := index . 0 }}{{ $pool := index . 1 }}{{ $external := $root.Values.external }}
{{- $host := printf "{pod}%s" (include "vltava.domain" $root) }}
{{- $all := list }}
{{- if $pool.identity.broker }}
  {{- $all = list (printf "CLIENTS://%s:9092" $host) (printf "NODES://%s:9091" $host) }}
  {{- if and $external.enabled $external.host }}
    {{- $port := ternary "{port}" (int $external.port | toString) (eq $external.type "NodePort") }}
    {{- $all = append $all (printf "EXTERNAL://%s:%s" $external.host $port) }}
  {{- else if $external.enabled }}
    {{- $all = append $all "EXTERNAL://{address}" }}
  {{- end }}
{{- end }}
{{- if $pool.identity.controller }}{{ $all = append $all (printf "CONTROLLER://%s:9090" $host) }}{{ end }}
{{- join "," $all }}
{{- end }}

{{/* The properties of a tool that acts as a node does, at the ports 9091 and 9090. */}}
{{- define "vltava.adminProperties" -}}
security.protocol={{ include "vltava.protocol" . }}
{{- if .Values.tls.enabled }}
ssl.truststore.type=PEM
ssl.truststore.location=/etc/vltava/tls/ca.crt
{{- end }}
{{- if .Values.auth.enabled }}
config.providers=env
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
sasl.mechanism=PLAIN
sasl.jaas.config={{ include "vltava.login" . }};
{{- end }}
{{- end }}
