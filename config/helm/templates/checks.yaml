{{- /* Rules that join several values. values.schema.json has those of single values. */}}
{{- $name := include "vltava.name" . }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $name) }}
  {{- fail (printf "name: %q cannot be the name of a Service: set name to one that begins with a letter and has no dot" $name) }}
{{- end }}

{{- if eq (toString .Values.enabled) "false" }}
  {{- fail "enabled: false has an effect only as the condition of a dependency" }}
{{- end }}

{{- $ids := dict }}{{ $brokers := 0 }}{{ $controllers := 0 }}
{{- range include "vltava.members" . | fromJsonArray }}
  {{- if hasKey $ids .id }}
    {{- fail (printf "pools.%s.firstId: the id %s is in the pool %s too" .pool .id (get $ids .id)) }}
  {{- end }}
  {{- $_ := set $ids .id .pool }}
  {{- if gt (len .pod) 52 }}{{ fail (printf "name: the pod %s has more than 52 characters: set a shorter name" .pod) }}{{ end }}
  {{- if .broker }}{{ $brokers = add1 $brokers }}{{ end }}
  {{- if .controller }}{{ $controllers = add1 $controllers }}{{ end }}
  {{- if and .broker $.Values.external.firstNodePort (gt (add (int $.Values.external.firstNodePort) (atoi .id)) 65535) }}
    {{- fail (printf "external.firstNodePort: with the id %s it gives no port" .id) }}
  {{- end }}
  {{- $first := and .broker $.Values.external.enabled (eq $.Values.external.type "NodePort") $.Values.external.firstNodePort }}
  {{- if and $first (eq (add (int $first) (atoi .id)) (int64 $.Values.external.bootstrapNodePort)) }}
    {{- fail (printf "external.bootstrapNodePort: the broker %s has this port too" .id) }}
  {{- end }}
{{- end }}
{{- if eq (int $brokers) 0 }}{{ fail "pools: no pool with the role broker has replicas" }}{{ end }}
{{- if eq (int $controllers) 0 }}{{ fail "pools: no pool with the role controller has replicas" }}{{ end }}

{{- /* Without the provider `env`, the nodes' password would be the text of its reference. */}}
{{- $own := list "node.id" "broker.id" "broker.rack" "process.roles" "listeners" "advertised.listeners" "log.dir" "log.dirs"
      "metadata.log.dir" "listener.security.protocol.map" "inter.broker.listener.name" "security.inter.broker.protocol"
      "controller.listener.names" "controller.quorum.voters" "controller.quorum.bootstrap.servers"
      "controller.quorum.auto.join.enable" "controller.quorum.auto.format.enable" "metrics.prometheus.listener"
      "super.users" "config.providers" }}
{{- range $pool := include "vltava.pools" . | fromJsonArray }}
  {{- $pod := (include "vltava.node" (list $ $pool "") | fromYaml).spec }}{{ $volumes := list "data" }}{{ $paths := list }}
  {{- range $pod.volumes }}
    {{- if has .name $volumes }}{{ fail (printf "volumes: the name %s is taken" .name) }}{{ end }}
    {{- $volumes = append $volumes .name }}
  {{- end }}
  {{- range (first $pod.containers).volumeMounts }}
    {{- if not (has .name $volumes) }}{{ fail (printf "volumeMounts: there is no volume %s" .name) }}{{ end }}
    {{- if has .mountPath $paths }}{{ fail (printf "volumeMounts: the path %s is taken" .mountPath) }}{{ end }}
    {{- $paths = append $paths .mountPath }}
  {{- end }}
  {{- range $own }}
    {{- if hasKey $pool.config . }}{{ fail (printf "config: %s belongs to the chart, which derives it from other values" .) }}{{ end }}
  {{- end }}
  {{- /* The settings end up in the pods' annotations, which far more people may read than Secrets. */}}
  {{- range $key, $value := $pool.config }}
    {{- $text := $value | default "" | toString }}
    {{- $isSecret := regexMatch "[.](password|passphrase|secret|secret[.](id|key|access[.]key)|account[.]key|keystore[.]key|connection[.]string|credential|token)$|^capture[.]passwords$" $key }}
    {{- $hasSecret := and (hasSuffix "jaas.config" $key) (regexMatch "(?i)(password|secret|user_[^ =]+) *=" $text) }}
    {{- if and $text (or $isSecret $hasSecret) (not (contains "${" $text)) }}
      {{- fail (printf "config: %s is a secret, which the pods' annotations would show: pass it in env, and refer to it as ${env:NAME}" $key) }}
    {{- end }}
  {{- end }}
  {{- range $key := list "default.replication.factor" "offsets.topic.replication.factor" "transaction.state.log.replication.factor" }}
    {{- if gt (get $pool.config $key | default 0 | int) (int $brokers) }}
      {{- fail (printf "config: %s is more than the %d brokers" $key $brokers) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- range $key, $pool := .Values.pools }}
  {{- if hasKey (($pool | default dict).config | default dict) "min.insync.replicas" }}
    {{- fail (printf "pools.%s.config: min.insync.replicas holds for the whole cluster, and belongs into config" $key) }}
  {{- end }}
{{- end }}
{{- range $variable := .Values.env }}
  {{- $key := regexReplaceAll "^(KAFKA_CFG_|KAFKA_|VLTAVA_)" $variable.name "=" | lower | replace "_" "." }}
  {{- if or (eq $variable.name "NODE_PASSWORD") (and (hasPrefix "=" $key) (has (trimPrefix "=" $key) $own)) }}
    {{- fail (printf "env: %s belongs to the chart" $variable.name) }}
  {{- end }}
{{- end }}

{{- range $topic, $given := .Values.topics }}
  {{- if has $topic (list "." ".." "__cluster_metadata") }}{{ fail (printf "topics: no topic can be called %s" $topic) }}{{ end }}
  {{- if and $given (gt (int $given.replicas) (int $brokers)) }}
    {{- fail (printf "topics.%s.replicas: there are only %d brokers" $topic $brokers) }}
  {{- end }}
{{- end }}

{{- with .Values.tls }}
  {{- if and .enabled (eq (empty .secret) (empty .issuerRef)) }}{{ fail "tls.enabled needs either tls.secret or tls.issuerRef" }}{{ end }}
  {{- if and (not .enabled) (or .secret .issuerRef $.Values.external.tlsSecret) }}
    {{- fail "tls.enabled is false, so tls.secret, tls.issuerRef and external.tlsSecret would have no effect" }}
  {{- end }}
  {{- if and .issuerRef (not .issuerRef.name) }}{{ fail "tls.issuerRef.name is missing" }}{{ end }}
{{- end }}

{{- if and (or .Values.users .Values.auth.superUsers) (not .Values.auth.enabled) }}
  {{- fail "users and auth.superUsers need auth.enabled" }}
{{- end }}
{{- range $user, $given := .Values.users }}
  {{- if eq $user "vltava-node" }}{{ fail "users.vltava-node: the nodes have this name" }}{{ end }}
  {{- range ($given | default dict).acls }}
    {{- if eq (eq .resource "cluster") (hasKey . "name") }}
      {{- fail (printf "users.%s.acls: each resource needs a name, except for the cluster, which has none" $user) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- range $key := list "console" "schemas" }}
  {{- $web := get $.Values $key }}
  {{- if and $web.enabled $.Values.auth.enabled (not $.Values.tls.enabled) (not $web.plaintextPasswords) }}
    {{- fail (printf "%[1]s.enabled: nobody could log in without tls.enabled or %[1]s.plaintextPasswords" $key) }}
  {{- end }}
{{- end }}
{{- if and .Values.schemas.rest (not .Values.schemas.enabled) }}{{ fail "schemas.rest needs schemas.enabled" }}{{ end }}

{{- with .Values.external }}
  {{- if .enabled }}
    {{- if not (or $.Values.auth.enabled .allowAnonymous) }}
      {{- fail "external.enabled would let everybody do everything: set auth.enabled, or external.allowAnonymous" }}
    {{- end }}
    {{- if and .host (ne .type "NodePort") (not (regexMatch "\\{(id|pod)\\}" .host)) }}
      {{- fail "external.host needs {id} or {pod}: each broker must have a name of its own" }}
    {{- end }}
    {{- if and (eq .type "TLSRoute") (not (and $.Values.tls.enabled .host .bootstrapHost .parentRefs)) }}
      {{- fail "external.type TLSRoute needs tls.enabled, external.host, external.bootstrapHost and external.parentRefs" }}
    {{- end }}
    {{- if and $.Values.tls.issuerRef (not .tlsSecret) (not .host) }}
      {{- fail "external.host is missing: the certificate of tls.issuerRef must have the names of the brokers" }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if and .Values.auth.enabled (not .Values.tls.enabled) (not .Values.auth.plaintextPasswords) }}
  {{- fail "auth.enabled: the nodes' password would go in clear text. Set tls.enabled, or auth.plaintextPasswords" }}
{{- end }}
