{{- if and .Values.tls.enabled .Values.tls.issuerRef }}
{{- $name := include "vltava.name" . }}
{{- $domain := include "vltava.domain" . }}
{{- /* The wildcards also cover the nodes that are added later. */}}
{{- $names := list (print "*" $domain) (print "*" $domain "." .Values.clusterDomain) "localhost" }}
{{- $services := list $name }}
{{- range $key := list "console" "schemas" }}
  {{- with get $.Values $key }}
    {{- if .enabled }}{{ $services = append $services (print $name "-" $key) }}{{ $names = concat $names .hostNames }}{{ end }}
  {{- end }}
{{- end }}
{{- range $services }}{{ $names = concat $names (list . (print . "." $.Release.Namespace)) }}{{ end }}
{{- $external := .Values.external }}
{{- if and $external.enabled (not $external.tlsSecret) }}
  {{- $names = append $names $external.bootstrapHost }}
  {{- range include "vltava.members" . | fromJsonArray }}
    {{- if .broker }}{{ $names = append $names ($external.host | replace "{id}" .id | replace "{pod}" .pod) }}{{ end }}
  {{- end }}
{{- end }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "vltava.metadata" (list . $name) | nindent 2 }}
spec:
  secretName: {{ include "vltava.tlsSecret" . }}
  issuerRef:
    {{- toYaml .Values.tls.issuerRef | nindent 4 }}
  subject: {organizations: [Vltava]}
  privateKey: {algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Always}
  usages: [digital signature, server auth]
  dnsNames:
    {{- concat $names .Values.tls.dnsNames | compact | uniq | toYaml | nindent 4 }}
{{- end }}
