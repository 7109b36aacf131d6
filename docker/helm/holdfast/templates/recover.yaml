{{- if (.Values.recover).enabled }}
{{- /* A worker's pod has the keys, the credentials and the database that this needs. */}}
{{- $pod := include "holdfast.pod" (dict "root" . "component" "worker" "values" .Values.workers) | fromYaml }}
{{- $container := omit (first $pod.spec.containers) "startupProbe" "readinessProbe" "livenessProbe" "ports" }}
{{- $_ := set $container "command" (list "sh" "/etc/holdfast/chart/recover.sh") }}
{{- $_ = set $container "args" (.Values.recover.options | default list) }}
{{- $_ = set $container "volumeMounts" (append $container.volumeMounts (dict "name" "chart" "mountPath" "/etc/holdfast/chart" "readOnly" true)) }}
{{- $_ = set $pod.spec "containers" (list $container) }}
{{- $_ = set $pod.spec "restartPolicy" "Never" }}
{{- $_ = set $pod.metadata.labels "app.kubernetes.io/component" "recover" }}
apiVersion: batch/v1
kind: Job
metadata: {{- include "holdfast.jobMetadata" (list . "recover" (toYaml $pod)) | nindent 2 }}
spec:
  backoffLimit: 0
  template: {{- toYaml $pod | nindent 4 }}
{{- end }}
