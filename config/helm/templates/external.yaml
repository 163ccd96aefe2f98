{{- $external := .Values.external }}
{{- if $external.enabled }}
{{- $entries := list (dict "name" (include "vltava.name" .) "host" $external.bootstrapHost "nodePort" $external.bootstrapNodePort
      "selector" (include "vltava.brokers" . | fromYaml) "annotations" $external.bootstrapAnnotations) }}
{{- range $member := include "vltava.members" . | fromJsonArray }}
  {{- if .broker }}
    {{- $host := $external.host | replace "{id}" .id | replace "{pod}" .pod }}
    {{- $annotations := dict }}
    {{- range $key, $value := $external.annotations }}
      {{- $_ := set $annotations $key ($value | replace "{id}" $member.id | replace "{pod}" $member.pod | replace "{host}" $host) }}
    {{- end }}
    {{- $entries = append $entries (dict "name" .pod "host" $host "annotations" $annotations
          "nodePort" (and $external.firstNodePort (add (int $external.firstNodePort) (atoi .id)))
          "selector" (dict "statefulset.kubernetes.io/pod-name" .pod)) }}
  {{- end }}
{{- end }}
{{- range $entries }}
{{- $service := print .name "-external" }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "vltava.metadata" (list $ $service) | nindent 2 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $external.type | replace "TLSRoute" "ClusterIP" }}
  {{- if eq $external.type "LoadBalancer" }}
  {{- range $key := list "loadBalancerClass" "loadBalancerSourceRanges" }}
  {{- with get $external $key }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- end }}
  publishNotReadyAddresses: true
  selector:
    {{- toYaml .selector | nindent 4 }}
  ports:
    - name: external
      port: {{ int $external.port }}
      targetPort: 9094
      {{- if and (eq $external.type "NodePort") .nodePort }}
      nodePort: {{ int .nodePort }}
      {{- end }}
{{- if eq $external.type "TLSRoute" }}
---
apiVersion: {{ $external.routeApiVersion }}
kind: TLSRoute
metadata:
  {{- include "vltava.metadata" (list $ $service) | nindent 2 }}
spec:
  parentRefs:
    {{- toYaml $external.parentRefs | nindent 4 }}
  hostnames: [{{ quote .host }}]
  rules:
    - backendRefs: [{name: {{ $service }}, port: {{ int $external.port }}}]
{{- end }}
{{- end }}
{{- end }}
