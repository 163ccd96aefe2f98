{{- /*
The Jobs before and after an upgrade: `vltava kubernetes prepare` and `finish`. Each has its own account, which exists
only while it runs. A rollback can remove nodes too, so it runs them as well. An installation runs the second only for
users and topics.
*/}}
{{- $planText := include "vltava.plan" . }}
{{- $plan := fromJson $planText }}
{{- range $step := list "prepare" "finish" }}
{{- $name := printf "%s-%s" $plan.name $step }}
{{- $when := ternary "pre" "post" (eq $step "prepare") }}
{{- $events := printf "%[1]s-upgrade,%[1]s-rollback" $when }}
{{- /* A chart that depends on this one may make the pull secrets, which a Job before it would wait for. */}}
{{- $checks := or $plan.settings (not (and $plan.chart $.Values.image.pullSecrets)) }}
{{- if or $.Values.auth.enabled (ternary $checks $plan.topics (eq $step "prepare")) }}
  {{- $events = printf "%s-install,%s" $when $events }}
{{- end }}
{{- $hook := dict "helm.sh/hook" $events "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $metadata := printf "%s\nannotations:\n%s" (include "vltava.metadata" (list $ $name)) (toYaml $hook | indent 2) }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [pods, services], verbs: [list]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [list]}
  - {apiGroups: [""], resources: [configmaps], verbs: [create]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $plan.name }}-applied], verbs: [get, patch]}
  {{- $sets := list }}{{ $pods := list }}{{ $claims := list }}{{ $secrets := list }}
  {{- range $plan.pools }}{{ $sets = append $sets .name }}{{ end }}
  {{- range include "vltava.members" $ | fromJsonArray }}
    {{- $pods = append $pods .pod }}{{ $claims = append $claims (print "data-" .pod) }}
  {{- end }}
  {{- range $plan.users }}{{ $secrets = append $secrets .secret }}{{ end }}
  {{- if eq $step "prepare" }}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: {{ toJson $sets }}, verbs: [get, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], resourceNames: {{ toJson $claims }}, verbs: [patch]}
  - {apiGroups: [""], resources: [pods], resourceNames: {{ toJson $pods }}, verbs: [patch, delete]}
  - {apiGroups: [batch], resources: [jobs], resourceNames: [{{ $plan.name }}-finish], verbs: [get, delete]}
  {{- with $plan.passwords }}
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ toJson . }}, verbs: [get, patch]}
  {{- end }}
  {{- range $plan.secrets }}{{ $secrets = append $secrets (first .) }}{{ end }}
  {{- else }}
  {{- /* No template knows the objects that a failed revision has left, and a Role takes no prefixes: name likely ones. */}}
  {{- $allSets := list }}{{ $allPods := list }}{{ $services := list }}
  {{- range list "console" "schemas" "external" }}{{ $services = append $services (print $plan.name "-" .) }}{{ end }}
  {{- range $key, $pool := $.Values.pools }}
    {{- $set := print $plan.name "-" $key }}{{ $allSets = append $allSets $set }}
    {{- range until (add 16 ($pool | default dict).replicas | int) }}
      {{- $pod := printf "%s-%d" $set . }}
      {{- $allPods = append $allPods $pod }}{{ $services = concat $services (list $pod (print $pod "-external")) }}
    {{- end }}
  {{- end }}
  - {apiGroups: [""], resources: [pods], resourceNames: {{ toJson $allPods }}, verbs: [get, delete]}
  - {apiGroups: [""], resources: [services], resourceNames: {{ toJson $services }}, verbs: [get, delete]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: {{ toJson $allSets }}, verbs: [delete]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [list]}
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    resourceNames: [{{ $plan.name }}-brokers, {{ $plan.name }}-controllers]
    verbs: [delete]
  {{- if or $plan.evicts $plan.readsServices }}
  - {apiGroups: [""], resources: [pods/eviction], resourceNames: {{ toJson $pods }}, verbs: [create]}
  {{- end }}
  {{- end }}
  {{- with $secrets }}
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ uniq . | toJson }}, verbs: [get]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote $.Release.Namespace }}}]
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- $metadata | nindent 2 }}
data:
  plan.json: |
    {{- $planText | nindent 4 }}
  admin.properties: |
    {{- include "vltava.adminProperties" $ | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- $metadata | nindent 2 }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        {{- include "vltava.instance" $ | nindent 8 }}
        app.kubernetes.io/component: job
      {{- with $.Values.jobs.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      {{- $command := list "vltava" "kubernetes" $step "--plan=/etc/vltava/config/plan.json"
            "--command-config=/etc/vltava/config/admin.properties" }}
      {{- include "vltava.toolPod" (list $ $name $command) | nindent 6 }}
{{- end }}
