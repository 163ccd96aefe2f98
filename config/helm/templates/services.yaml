{{- /* Kafka's ports keep unready pods: a node is unready while no controller is active, and must still be reached. */}}
{{- $name := include "vltava.name" . }}
apiVersion: v1
kind: Service
metadata:
  {{- include "vltava.metadata" (list . $name) | nindent 2 }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- include "vltava.brokers" . | nindent 4 }}
  ports:
    - {name: clients, port: 9092}
    - {name: nodes, port: 9091}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "vltava.metadata" (list . (print $name "-pods")) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "vltava.nodes" . | nindent 4 }}
  ports:
    - {name: metrics, port: 9404}

{{- /* A new pod has a new address, and clients keep the old one for 30 s. The address of a Service stays. */}}
{{- range include "vltava.members" . | fromJsonArray }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "vltava.metadata" (list $ .pod) | nindent 2 }}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ .pod }}}
  ports:
    {{- if .controller }}
    - {name: controller, port: 9090}
    {{- end }}
    {{- if .broker }}
    - {name: nodes, port: 9091}
    - {name: clients, port: 9092}
    {{- end }}
{{- end }}

{{- range $key, $port := dict "console" 8080 "schemas" 8081 }}
{{- if (get $.Values $key).enabled }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "vltava.metadata" (list $ (print $name "-" $key)) | nindent 2 }}
spec:
  publishNotReadyAddresses: {{ eq $key "console" }}
  {{- /* Sessions and consumer instances live in one broker. */}}
  sessionAffinity: ClientIP
  selector:
    {{- include "vltava.brokers" $ | nindent 4 }}
  ports:
    - {name: {{ $key }}, port: {{ $port }}}
{{- end }}
{{- end }}
