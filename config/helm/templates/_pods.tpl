{{/* Parts of the pods of nodes, Jobs and the test. */}}

{{- define "vltava.podBasics" -}}
{{- /* The variables of a Service called kafka or vltava would look like settings. */ -}}
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "vltava.containerBasics" -}}
{{ include "vltava.image" . }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/*
The spec of a pod that runs a tool. Takes the root, the ConfigMap with admin.properties, and the command.
Its Secrets are optional, because the first Job runs before they exist.
*/}}
{{- define "vltava.toolPod" -}}
{{- $root := index . 0 }}{{ $values := $root.Values -}}
{{ include "vltava.podBasics" $root }}
restartPolicy: Never
{{- with pick $values "nodeSelector" "tolerations" }}
{{ toYaml . }}
{{- end }}
containers:
  - name: vltava
    {{- include "vltava.containerBasics" $root | nindent 4 }}
    command:
      {{- toYaml (index . 2) | nindent 6 }}
    resources:
      {{- toYaml $values.jobs.resources | nindent 6 }}
    {{- if $values.auth.enabled }}
    env:
      - name: NODE_PASSWORD
        valueFrom:
          secretKeyRef: {name: {{ include "vltava.name" $root }}-nodes, key: password, optional: true}
    {{- end }}
    volumeMounts:
      - {name: config, mountPath: /etc/vltava/config, readOnly: true}
      {{- if $values.tls.enabled }}
      - {name: tls, mountPath: /etc/vltava/tls, readOnly: true}
      {{- end }}
volumes:
  - name: config
    configMap: {name: {{ index . 1 }}}
  {{- if $values.tls.enabled }}
  - name: tls
    secret:
      secretName: {{ include "vltava.tlsSecret" $root | quote }}
      items: [{key: ca.crt, path: ca.crt}]
      optional: {{ not (has "finish" (index . 2)) }}
  {{- end }}
{{- end }}
