{{- define "holdfast.rollParts" -}}
metadata:
  annotations:
    checksum/nodes: {{ include (print .Template.BasePath "/cluster.yaml") . | sha256sum | quote }}
    {{- if include "holdfast.servers" . }}
    checksum/servers: {{ include "holdfast.serverChecksum" . | quote }}
    {{- end }}
spec:
  serviceAccountName: {{ include "holdfast.name" . }}-roll
  automountServiceAccountToken: true
  containers:
    - name: holdfast
      command: [sh, /etc/holdfast/chart/roll.sh]
      env:
        - {name: NODES, value: {{ include "holdfast.nodes" . | quote }}}
        - {name: SERVERS, value: {{ include "holdfast.servers" . | quote }}}
        - {name: FORCE, value: {{ .Values.nodes.force | default false | quote }}}
{{- end -}}

{{- $nodes := include "holdfast.nodes" . }}
{{- if and (eq .Values.mode "cluster") $nodes (not .Values.nodes.restartByHand) (not (.Values.recover).enabled) }}
{{- $name := include "holdfast.name" . }}
{{- $metadata := include "holdfast.metadata" (list . "-roll" "roll") }}
{{- $pod := include "holdfast.jobPod" (list . "roll" (include "holdfast.rollParts" .)) }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [get{{ if .Values.nodes.force }}, delete{{ end }}], resourceNames: {{ splitList " " $nodes | toJson }}}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ splitList " " $nodes | toJson }}}
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get]
    resourceNames:
      {{- range .Values.nodes.zones }}
      - {{ $name }}-node-{{ .name }}
      {{- end }}
  {{- with include "holdfast.servers" . }}
  - {apiGroups: [""], resources: [pods], verbs: [get], resourceNames: {{ splitList " " . | toJson }}}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create], resourceNames: {{ splitList " " . | toJson }}}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ $name }}-db]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-roll}
subjects: [{kind: ServiceAccount, name: {{ $name }}-roll, namespace: {{ quote .Release.Namespace }}}]
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "holdfast.repeatedJobMetadata" (list . "roll" $pod) | nindent 2 }}
spec:
  {{- /* It never gives up by itself, but its machine may be drained. */}}
  backoffLimit: 100
  template: {{- $pod | nindent 4 }}
{{- end }}
