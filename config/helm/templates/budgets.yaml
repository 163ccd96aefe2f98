{{- /* A pod may be in one budget only, so a node with both roles counts as a broker. */}}
{{- if .Values.disruptionBudgets }}
{{- $budgets := dict }}
{{- range include "vltava.pools" . | fromJsonArray }}
  {{- $_ := set $budgets (ternary "brokers" "controllers" .identity.broker) .identity.broker }}
{{- end }}
{{- range $kind, $isBroker := $budgets }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "vltava.metadata" (list $ (print (include "vltava.name" $) "-" $kind)) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "vltava.nodes" $ | nindent 6 }}
      vltava/broker: {{ quote $isBroker }}
{{- end }}
{{- end }}
