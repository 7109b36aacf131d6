{{- /* Three PostgreSQL servers. Patroni creates further ConfigMaps for its state, which outlive the release as the claims do. */ -}}
{{- with include "holdfast.servers" . }}
{{- $servers := splitList " " . }}
{{- $values := $.Values.database.patroni }}
{{- $db := printf "%s-db" (include "holdfast.name" $) }}
{{- $metadata := include "holdfast.metadata" (list $ "-db" "database") }}
{{- $selector := include "holdfast.serverSelector" $ }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "holdfast.metadata" (list $ "-db-settings" "database") | nindent 2 }}
data:
  patroni.yaml: {{ include "holdfast.patroniConfig" $ | quote }}
  {{- ($.Files.Glob "files/{database.sh,make-database.sh,start-patroni.py}").AsConfig | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "holdfast.metadata" (list $ "-db-monitor" "database") | nindent 2 }}
data: {{- ($.Files.Glob "files/holdfast_database/*.py").AsConfig | nindent 2 }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [pods, configmaps], verbs: [list, watch]}
  - {apiGroups: [""], resources: [pods], verbs: [patch], resourceNames: {{ toJson $servers }}}
  - {apiGroups: [""], resources: [configmaps], verbs: [create]}
  - {apiGroups: [""], resources: [configmaps], verbs: [get, patch], resourceNames: [{{ $db }}-config, {{ $db }}-failover, {{ $db }}-leader, {{ $db }}-sync]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $db }}}
subjects: [{kind: ServiceAccount, name: {{ $db }}, namespace: {{ quote $.Release.Namespace }}}]
{{- range $index, $server := $servers }}
---
{{- /* With a headless Service, cached DNS would hide a restarted server for up to 30 s, even if it has become the leader. */}}
apiVersion: v1
kind: Service
metadata: {{- include "holdfast.metadata" (list $ (printf "-db-%d" $index) "database") | nindent 2 }}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: {{ $server }}}
  ports:
    - {name: postgresql, port: 5432}
    - {name: patroni, port: 8008}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- $metadata | nindent 2 }}
spec:
  replicas: {{ len $servers }}
  serviceName: {{ $db }}
  podManagementPolicy: Parallel
  {{- /* A rolling update would ignore the budget, and follow each version of Holdfast. See roll.yaml. */}}
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  {{- $checksum := dict "metadata" (dict "annotations" (dict "settings-checksum" (include "holdfast.serverChecksum" $))) }}
  template: {{- include "holdfast.overridden" (list (include "holdfast.serverPod" $) $checksum) | nindent 4 }}
  volumeClaimTemplates: {{- include "holdfast.claim" (list "data" $values) | nindent 4 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- $metadata | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $selector | nindent 6 }}
{{- if $values.networkPolicy }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- $metadata | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- $selector | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    {{- range $component, $ports := dict "database" (list 5432 8008) "database-check" (list 8008) "gateway" (list 5432) "recover" (list 5432) "worker" (list 5432) }}
    - from:
        - podSelector:
            matchLabels: {{- include "holdfast.selector" (list $ $component) | nindent 14 }}
      ports:
        {{- range $ports }}
        - port: {{ . }}
        {{- end }}
    {{- end }}
{{- end }}
{{- end }}
