{{/*
The template of a pool's pods. Takes the root, the pool, and the checksum of the rest.

The settings are in an annotation, and not in a ConfigMap that all revisions share. So a container that restarts gets
those of its own pod.
*/}}
{{- define "vltava.node" -}}
{{- $root := index . 0 }}{{ $pool := index . 1 }}{{ $values := $root.Values }}
{{- $name := include "vltava.name" $root }}
{{- $readsService := include "vltava.readsService" $root }}
{{- $readsNode := eq $values.rack.from "node" }}
{{- $isBroker := $pool.identity.broker }}
{{- $asksVault := hasKey $pool.config "vault.kubernetes.role" }}
{{- $hasExternal := and $isBroker $values.external.enabled -}}
metadata:
  labels:
    {{- $labels := dict "vltava/cluster" $name "vltava/pool" $pool.key "vltava/broker" (toString $isBroker)
          "vltava/controller" (toString $pool.identity.controller) }}
    {{- merge $labels (include "vltava.nodes" $root | fromYaml) $values.podLabels | toYaml | nindent 4 }}
  annotations:
    {{- $annotations := dict "vltava/identity" (toJson $pool.identity) "vltava/template" (index . 2)
          "vltava/server.properties" (include "vltava.serverProperties" .) }}
    {{- with include "vltava.dependency" $root }}{{ $_ := set $annotations "vltava/chart" . }}{{ end }}
    {{- /* A broker reads its Service only at its start, so the values that shape its address must restart it. */}}
    {{- if and $isBroker $readsService }}
      {{- $shape := pick $values.external "port" "loadBalancerClass" "annotations" }}
      {{- if eq $values.external.type "NodePort" }}{{ $shape = pick $values.external "firstNodePort" }}{{ end }}
      {{- $_ := set $annotations "vltava/external" (toJson $shape | sha256sum) }}
    {{- end }}
    {{- range $key, $value := $pool.podAnnotations }}
      {{- $annotations = merge $annotations (dict $key (include "vltava.text" $value)) }}
    {{- end }}
    {{- toYaml $annotations | nindent 4 }}
spec:
  {{- include "vltava.podBasics" $root | nindent 2 }}
  serviceAccountName: {{ $name }}
  automountServiceAccountToken: {{ or $asksVault (and $isBroker (or $readsNode (not (empty $readsService)))) }}
  terminationGracePeriodSeconds: {{ int $values.terminationGracePeriodSeconds }}
  {{- with $values.priorityClassName }}
  priorityClassName: {{ quote . }}
  {{- end }}
  {{- range $key := list "nodeSelector" "tolerations" "affinity" }}
  {{- with get $pool $key }}
  {{ $key }}:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  topologySpreadConstraints:
    {{- $spread := dict "kubernetes.io/hostname" $values.spread.machines }}
    {{- if ne $values.rack.from "none" }}{{ $_ := set $spread $values.rack.label $values.spread.racks }}{{ end }}
    {{- range $label, $rule := $spread }}
    - topologyKey: {{ $label }}
      maxSkew: 1
      whenUnsatisfiable: {{ $rule }}
      labelSelector:
        matchLabels:
          {{- include "vltava.nodes" $root | nindent 10 }}
          vltava/pool: {{ quote $pool.key }}
    {{- end }}
  containers:
    - name: vltava
      {{- include "vltava.containerBasics" $root | nindent 6 }}
      command:
        - vltava
        - kubernetes
        - node
        - --pod=$(POD_NAME)
        - --first-id={{ int $pool.firstId }}
        {{- if and $isBroker $readsNode }}
        - --node=$(NODE_NAME)
        - --rack-label={{ $values.rack.label }}
        {{- end }}
        {{- if and $hasExternal (eq $values.external.type "NodePort") }}
        - --node-address=$(NODE_ADDRESS)
        {{- end }}
      env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: NODE_ADDRESS, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
        - name: KAFKA_ADVERTISED_LISTENERS
          value: {{ include "vltava.advertised" (list $root $pool) | quote }}
        {{- if and $isBroker (eq $values.rack.from "pod") }}
        - name: KAFKA_BROKER_RACK
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ $values.rack.label }}']"}}
        {{- end }}
        {{- if $values.auth.enabled }}
        - name: NODE_PASSWORD
          valueFrom: {secretKeyRef: {name: {{ $name }}-nodes, key: password}}
        {{- end }}
        {{- with $values.env }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - {name: metrics, containerPort: 9404}
        {{- if $pool.identity.controller }}
        - {name: controller, containerPort: 9090}
        {{- end }}
        {{- if $isBroker }}
        - {name: nodes, containerPort: 9091}
        - {name: clients, containerPort: 9092}
        {{- end }}
        {{- if $hasExternal }}
        - {name: external, containerPort: 9094}
        {{- end }}
        {{- if and $isBroker $values.console.enabled }}
        - {name: console, containerPort: 8080}
        {{- end }}
        {{- if and $isBroker $values.schemas.enabled }}
        - {name: schemas, containerPort: 8081}
        {{- end }}
      {{- /* An hour for the recovery of logs, and three minutes for a slow disk, which no restart makes faster. */}}
      startupProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 1, timeoutSeconds: 10, failureThreshold: 3600}
      livenessProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 10, timeoutSeconds: 10, failureThreshold: 18}
      readinessProbe: {httpGet: {path: /readyz, port: metrics}, periodSeconds: 2, timeoutSeconds: 5}
      resources:
        {{- toYaml $pool.resources | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/kafka/data}
        - {name: config, mountPath: /mnt/shared/config, readOnly: true}
        - {name: written-config, mountPath: /opt/kafka/config}
        - {name: tmp, mountPath: /tmp}
        {{- if $values.tls.enabled }}
        - {name: tls, mountPath: /etc/vltava/tls, readOnly: true}
        {{- end }}
        {{- if and $hasExternal $values.external.tlsSecret }}
        - {name: external-tls, mountPath: /etc/vltava/external-tls, readOnly: true}
        {{- end }}
        {{- with $values.volumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - name: config
      projected:
        sources:
          - configMap: {name: {{ $name }}-bootstrap}
          - downwardAPI:
              items:
                - path: server.properties
                  fieldRef: {apiVersion: v1, fieldPath: "metadata.annotations['vltava/server.properties']"}
    - {name: written-config, emptyDir: {}}
    - {name: tmp, emptyDir: {}}
    {{- if $values.tls.enabled }}
    - {name: tls, secret: {secretName: {{ include "vltava.tlsSecret" $root | quote }}, defaultMode: 288}}
    {{- end }}
    {{- if and $hasExternal $values.external.tlsSecret }}
    - {name: external-tls, secret: {secretName: {{ quote $values.external.tlsSecret }}, defaultMode: 288}}
    {{- end }}
    {{- with $values.volumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{/* The checksum of that template. Takes the root and the pool. */}}
{{- define "vltava.checksum" -}}
{{ include "vltava.node" (append . "") | sha256sum }}
{{- end }}
