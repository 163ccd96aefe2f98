{{- $name := include "vltava.name" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "vltava.metadata" (list . (print $name "-bootstrap")) | nindent 2 }}
data:
  {{- /* A change of this list restarts nobody: running nodes learn of new controllers from the metadata log. */}}
  controllers: {{ include "vltava.controllers" . | quote }}
  admin.properties: |
    {{- include "vltava.adminProperties" . | nindent 4 }}
{{- range $pool := include "vltava.pools" . | fromJsonArray }}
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
  {{- /* This selector can never change. It needs no `name`: a StatefulSet takes only pods that are named after it. */}}
  selector:
    matchLabels:
      {{- include "vltava.instance" $ | nindent 6 }}
      app.kubernetes.io/component: node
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
    {{- include "vltava.node" (list $ $pool (include "vltava.checksum" (list $ $pool))) | nindent 4 }}
{{- end }}
