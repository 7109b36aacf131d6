{{/* The pod template of a Job that calls the admin API. Takes (list $ COMPONENT OWN-PARTS), the last as YAML. */}}
{{- define "holdfast.jobPod" -}}
{{- $root := first . -}}
{{- $base := include "holdfast.plainJobPod" (list $root (index . 1)) -}}
{{- $pod := include "holdfast.overridden" (list $base $root.Values.podOverride) | fromYaml -}}
{{- /* A sidecar would keep the Job from ending. */ -}}
{{- $_ := set $pod.spec "containers" (list (first $pod.spec.containers)) -}}
{{- include "holdfast.overridden" (list (toYaml $pod) ($root.Values.helpers).podOverride (fromYaml (last .))) -}}
{{- end -}}

{{- define "holdfast.plainJobPod" -}}
{{- $root := first . -}}
{{- $placement := ternary $root.Values.serve $root.Values.workers (eq $root.Values.mode "serve") -}}
{{- $tls := ($root.Values.tls).existingSecret -}}
{{- $hasPeerTls := and (eq $root.Values.mode "cluster") (not $tls) (include "holdfast.hasWorkerTls" $root) -}}
metadata:
  labels:
    {{- include "holdfast.selector" . | nindent 4 }}
    {{- with $root.Values.commonLabels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- include "holdfast.podDefaults" $root | nindent 2 }}
  restartPolicy: Never
  nodeSelector: {{ toJson $placement.nodeSelector }}
  tolerations: {{ toJson $placement.tolerations }}
  {{- if $hasPeerTls }}
  initContainers:
    {{- /* The Job needs only the authority. A node's certificate is the one that gives no access. */}}
    - name: prepare
      command: [sh, /etc/holdfast/chart/prepare.sh, credentials]
      {{- include "holdfast.prepare" (dict "root" $root "component" "node" "values" $placement) | nindent 6 }}
  {{- end }}
  containers:
    - name: holdfast
      {{- include "holdfast.container" (dict "root" $root "values" $placement) | nindent 6 }}
      env:
        - name: HOLDFAST_ADMIN_ENDPOINT
          value: {{ if $hasPeerTls }}https{{ else }}{{ include "holdfast.scheme" $root }}{{ end }}://{{ include "holdfast.name" $root }}-admin:9001
        {{- include "holdfast.rootKeyEnv" $root | nindent 8 }}
        {{- if $tls }}
        {{- /* A server with this very certificate is accepted under any name. */}}
        - {name: HOLDFAST_CA_FILE, value: /etc/holdfast/tls/tls.crt}
        {{- else if $hasPeerTls }}
        - {name: HOLDFAST_ADMIN_PEER_CERTS, value: /run/holdfast/peers}
        {{- end }}
      resources: {{ include "holdfast.helperResources" $root }}
      volumeMounts:
        - {name: chart, mountPath: /etc/holdfast/chart, readOnly: true}
        {{- if $tls }}
        - {name: tls, mountPath: /etc/holdfast/tls, readOnly: true}
        {{- else if $hasPeerTls }}
        - {name: run, mountPath: /run/holdfast, readOnly: true}
        {{- end }}
  volumes:
    - {name: chart, configMap: {name: {{ include "holdfast.name" $root }}}}
    {{- if $tls }}
    - {name: tls, secret: {secretName: {{ quote $tls }}, items: [{key: tls.crt, path: tls.crt}]}}
    {{- else if $hasPeerTls }}
    - {name: run, emptyDir: {medium: Memory}}
    - {name: prepare-tmp, emptyDir: {medium: Memory}}
    - {name: peers, secret: {secretName: {{ include "holdfast.peersSecret" $root | quote }}}}
    {{- end }}
{{- end -}}

{{/*
Takes (list $ COMPONENT POD). A Job can't be changed, so it gets a new name at each revision, and whenever its pod
changes (Argo CD has no revisions).
*/}}
{{- define "holdfast.jobMetadata" -}}
{{- $hash := print (first .).Release.Revision (last .) | sha256sum | trunc 8 -}}
{{- include "holdfast.metadata" (list (first .) (printf "-%s-%s" (index . 1) $hash) (index . 1)) -}}
{{- end -}}

{{/*
The same for a Job that every sync of Argo CD must run. After a revert in Git, its name is that of a finished Job.
An Argo CD hook would not do: it is documented to turn off Helm's hooks, and so the check in shrink.yaml.
*/}}
{{- define "holdfast.repeatedJobMetadata" -}}
{{ include "holdfast.jobMetadata" . }}
annotations:
  argocd.argoproj.io/sync-options: Force=true,Replace=true
{{- end -}}
