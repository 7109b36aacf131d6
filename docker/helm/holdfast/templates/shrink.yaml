{{- /* Argo CD also runs this hook before the first installation, when nothing else exists. */ -}}
{{- define "holdfast.shrinkParts" -}}
spec:
  serviceAccountName: null
  containers:
    - name: holdfast
      command: [sh, -c, {{ .Files.Get "files/shrink.sh" | replace "$" "$$" | toJson }}]
      env:
        - {name: NODES, value: {{ include "holdfast.nodes" . | quote }}}
        - {name: PREFIX, value: {{ include "holdfast.name" . | quote }}}
        - {name: NAMESPACE, value: {{ quote .Release.Namespace }}}
        - {name: HOLDFAST_ACCESS_KEY, valueFrom: {secretKeyRef: {optional: true}}}
        - {name: HOLDFAST_SECRET_KEY, valueFrom: {secretKeyRef: {optional: true}}}
  volumes:
    - {name: chart, configMap: {optional: true}}
    {{- if (.Values.tls).existingSecret }}
    - {name: tls, secret: {optional: true}}
    {{- end }}
{{- end -}}

{{- if and (eq .Values.mode "cluster") (not .Values.nodes.force) }}
{{- $name := include "holdfast.name" . }}
{{- $present := dig "data" "cluster.toml" "" (lookup "v1" "ConfigMap" .Release.Namespace $name) }}
{{- /* An upgrade that is known to keep all nodes waits for no Job. */}}
{{- $mayShrink := not $present }}
{{- range regexFindAll (printf `address = "%s-node-[a-z0-9-]*` $name) $present -1 }}
  {{- if not (has (trimPrefix `address = "` .) (include "holdfast.nodes" $ | splitList " ")) }}{{ $mayShrink = true }}{{ end }}
{{- end }}
{{- $pod := include "holdfast.jobPod" (list . "shrink" (include "holdfast.shrinkParts" .)) }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "holdfast.jobMetadata" (list . "shrink" $pod) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ if $mayShrink }}pre-upgrade,{{ end }}pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 86400
  template: {{- $pod | nindent 4 }}
{{- end }}
