{{- $name := include "vltava.name" . }}
{{- $script := `server=$0 config=/etc/vltava/config/admin.properties topic=helm-test-$RANDOM$RANDOM
vltava cluster status --bootstrap-server $server --command-config $config
# With this client id, a cluster that has switched its clients to another one still makes the change.
topics() { vltava topics --bootstrap-server $server --command-config <(echo "$(<$config)"; echo client.id=helm) "$@"; }
topics --create --topic $topic --partitions 1
trap 'topics --delete --topic $topic' EXIT
vltava e2e-latency --bootstrap-server $server --command-config $config --topic $topic \
    --num-records 10 --producer-acks all --record-size 100
` }}
{{- $server := printf "%s%s:%d" $name (include "vltava.domain" .) (ternary 9091 9092 .Values.auth.enabled) }}
apiVersion: v1
kind: Pod
metadata:
  {{- include "vltava.metadata" (list $ (print $name "-test")) | nindent 2 }}
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  automountServiceAccountToken: false
  {{- include "vltava.toolPod" (list $ (print $name "-bootstrap") (list "bash" "-ec" $script $server)) | nindent 2 }}
