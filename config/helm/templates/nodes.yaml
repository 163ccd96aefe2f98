{{- $name := include "vltava.name" . }}
{{- $readsService := include "vltava.readsService" . }}
{{- $readsNode := eq .Values.rack.from "node" }}
{{- range $pool := include "vltava.pools" . | fromJsonArray }}
{{- $settings := include "vltava.properties" (include "vltava.settings" (list $ $pool) | fromJson) | trim }}
{{- $isBroker := $pool.identity.broker }}
{{- $asksVault := hasKey $pool.config "vault.kubernetes.role" }}
{{- $hasExternal := and $isBroker $.Values.external.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "vltava.metadata" (list $ $pool.name) | nindent 2 }}
data:
  {{- /* The list of controllers is not in the checksum: running nodes learn of new ones from the metadata log. */}}
  server.properties: |
    controller.quorum.bootstrap.servers={{ include "vltava.controllers" $ }}
    {{- /* Without a quorum the container must go on running, or nobody could order a recovery in it. */}}
    {{- if not (hasKey $pool.config "initial.broker.registration.timeout.ms") }}
    initial.broker.registration.timeout.ms=2147483647
    {{- end }}
    {{- $settings | nindent 4 }}
  admin.properties: |
    {{- include "vltava.adminProperties" $ | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "vltava.metadata" (list $ $pool.name) | nindent 2 }}
    app.kubernetes.io/component: node
spec:
  replicas: {{ int $pool.replicas }}
  serviceName: {{ $name }}-pods
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ $.Values.updateStrategy }}
    {{- /* Stated, so that an upgrade to OnDelete removes it. */}}
    {{- if eq $.Values.updateStrategy "RollingUpdate" }}
    rollingUpdate: {partition: 0}
    {{- end }}
  {{- with $.Values.minReadySeconds }}
  minReadySeconds: {{ int . }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "vltava.nodes" $ | nindent 6 }}
      vltava/pool: {{ quote $pool.key }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $pool.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote $pool.storage.size }}}
  template:
    metadata:
      labels:
        {{- $labels := dict "vltava/pool" $pool.key "vltava/broker" (toString $isBroker)
              "vltava/controller" (toString $pool.identity.controller) }}
        {{- merge $labels (include "vltava.nodes" $ | fromYaml) $.Values.podLabels | toYaml | nindent 8 }}
      annotations:
        {{- $annotations := dict "vltava/identity" (toJson $pool.identity) "vltava/settings" (sha256sum $settings) }}
        {{- range $key, $value := $pool.podAnnotations }}
          {{- $annotations = merge $annotations (dict $key (include "vltava.text" $value)) }}
        {{- end }}
        {{- toYaml $annotations | nindent 8 }}
    spec:
      {{- include "vltava.podBasics" $ | nindent 6 }}
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: {{ or $asksVault (and $isBroker (or $readsNode (not (empty $readsService)))) }}
      terminationGracePeriodSeconds: {{ int $.Values.terminationGracePeriodSeconds }}
      {{- with $.Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- range $key := list "nodeSelector" "tolerations" "affinity" }}
      {{- with get $pool $key }}
      {{ $key }}:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      topologySpreadConstraints:
        {{- $spread := dict "kubernetes.io/hostname" $.Values.spread.machines }}
        {{- if ne $.Values.rack.from "none" }}{{ $_ := set $spread $.Values.rack.label $.Values.spread.racks }}{{ end }}
        {{- range $label, $rule := $spread }}
        - topologyKey: {{ $label }}
          maxSkew: 1
          whenUnsatisfiable: {{ $rule }}
          labelSelector:
            matchLabels:
              {{- include "vltava.nodes" $ | nindent 14 }}
              vltava/pool: {{ quote $pool.key }}
        {{- end }}
      containers:
        - name: vltava
          {{- include "vltava.containerBasics" $ | nindent 10 }}
          command:
            - vltava
            - kubernetes
            - node
            - --pod=$(POD_NAME)
            - --first-id={{ int $pool.firstId }}
            {{- if and $isBroker $readsNode }}
            - --node=$(NODE_NAME)
            - --rack-label={{ $.Values.rack.label }}
            {{- end }}
            {{- if and $hasExternal (eq $.Values.external.type "NodePort") }}
            - --node-address=$(NODE_ADDRESS)
            {{- end }}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: NODE_ADDRESS, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
            - name: KAFKA_ADVERTISED_LISTENERS
              value: {{ include "vltava.advertised" (list $ $pool) | quote }}
            {{- if and $isBroker (eq $.Values.rack.from "pod") }}
            - name: KAFKA_BROKER_RACK
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['{{ $.Values.rack.label }}']"}}
            {{- end }}
            {{- if $.Values.auth.enabled }}
            - name: NODE_PASSWORD
              valueFrom: {secretKeyRef: {name: {{ $name }}-nodes, key: password}}
            {{- end }}
            {{- with $.Values.env }}
            {{- toYaml . | nindent 12 }}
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
            {{- if and $isBroker $.Values.console.enabled }}
            - {name: console, containerPort: 8080}
            {{- end }}
            {{- if and $isBroker $.Values.schemas.enabled }}
            - {name: schemas, containerPort: 8081}
            {{- end }}
          {{- /* An hour for the recovery of logs, and three minutes for a slow disk, which no restart makes faster. */}}
          startupProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 1, timeoutSeconds: 10, failureThreshold: 3600}
          livenessProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 10, timeoutSeconds: 10, failureThreshold: 18}
          readinessProbe: {httpGet: {path: /readyz, port: metrics}, periodSeconds: 2, timeoutSeconds: 5}
          resources:
            {{- toYaml $pool.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/kafka/data}
            - {name: config, mountPath: /mnt/shared/config, readOnly: true}
            - {name: written-config, mountPath: /opt/kafka/config}
            - {name: tmp, mountPath: /tmp}
            {{- if $.Values.tls.enabled }}
            - {name: tls, mountPath: /etc/vltava/tls, readOnly: true}
            {{- end }}
            {{- if and $hasExternal $.Values.external.tlsSecret }}
            - {name: external-tls, mountPath: /etc/vltava/external-tls, readOnly: true}
            {{- end }}
            {{- with $.Values.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ $pool.name }}}}
        - {name: written-config, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
        {{- if $.Values.tls.enabled }}
        - {name: tls, secret: {secretName: {{ include "vltava.tlsSecret" $ | quote }}, defaultMode: 288}}
        {{- end }}
        {{- if and $hasExternal $.Values.external.tlsSecret }}
        - {name: external-tls, secret: {secretName: {{ quote $.Values.external.tlsSecret }}, defaultMode: 288}}
        {{- end }}
        {{- with $.Values.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
