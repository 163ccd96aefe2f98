{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "vltava.metadata" (list . (include "vltava.name" .)) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "vltava.nodes" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "vltava.instance" . | nindent 14 }}
    - ports:
        - port: 9092
        {{- if .Values.console.enabled }}
        - port: 8080
        {{- end }}
        {{- if .Values.schemas.enabled }}
        - port: 8081
        {{- end }}
      {{- with .Values.networkPolicy.clients }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports:
        - port: 9404
      {{- with .Values.networkPolicy.monitors }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- if .Values.external.enabled }}
    - ports:
        - port: 9094
    {{- end }}
{{- end }}
