{{- /* Only the new image knows its version of PostgreSQL. Argo CD also runs this hook before the first installation. */ -}}
{{- define "holdfast.versionCheckPod" -}}
metadata:
  labels:
    {{- include "holdfast.selector" (list . "database-check") | nindent 4 }}
    {{- with .Values.commonLabels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- include "holdfast.podDefaults" . | nindent 2 }}
  restartPolicy: Never
  nodeSelector: {{ toJson .Values.database.patroni.nodeSelector }}
  tolerations: {{ toJson .Values.database.patroni.tolerations }}
  containers:
    - name: postgresql
      command: [python3, -c, {{ .Files.Get "files/check-version.py" | toJson }}]
      args: {{ include "holdfast.servers" . | splitList " " | toJson }}
      {{- include "holdfast.container" (dict "root" . "image" (include "holdfast.serverImage" .)) | nindent 6 }}
      resources: {{ include "holdfast.helperResources" . }}
      {{- with include "holdfast.serverTlsSecret" . }}
      volumeMounts: [{name: database-tls, mountPath: /tls, readOnly: true}]
  {{- /* The hook that generates the Secret may run after this one, and then no server runs. */}}
  volumes: [{name: database-tls, secret: {secretName: {{ . }}, optional: true, items: [{key: ca.crt, path: ca.crt}]}}]
      {{- end }}
{{- end -}}

{{- if include "holdfast.servers" . }}
{{- $present := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-db" (include "holdfast.name" .)) }}
{{- $isSameImage := eq (include "holdfast.serverImage" .) (dig "spec" "template" "spec" "containers" (list (dict "image" "")) $present | first).image }}
{{- $pod := include "holdfast.overridden" (list (include "holdfast.versionCheckPod" .) .Values.podOverride (.Values.helpers).podOverride) | fromYaml }}
{{- /* A sidecar would keep the Job from ending, and the service account may not exist yet. */}}
{{- $_ := set $pod.spec "containers" (list (first $pod.spec.containers)) }}
{{- $_ = unset $pod.spec "serviceAccountName" }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* With one name, the next check deletes a failed one. */}}
  {{- include "holdfast.metadata" (list . "-db-check" "database-check") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ if not $isSameImage }}pre-upgrade,{{ end }}pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template: {{- toYaml $pod | nindent 4 }}
{{- end }}
