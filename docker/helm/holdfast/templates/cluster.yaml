{{- if eq .Values.mode "cluster" }}
{{- $inZone := dict }}
{{- range .Values.nodes.zones }}
  {{- $selector := deepCopy (.nodeSelector | default dict) }}
  {{- if $.Values.zoneKey }}{{ $_ := set $selector $.Values.zoneKey (.label | default .name) }}{{ end }}
  {{- $_ := set $inZone .name $selector }}
{{- end }}
{{- /* A pod can't read its machine's labels, so with zoneKey each zone has Deployments of its own. */}}
{{- $zones := list }}
{{- range .Values.nodes.zones }}
  {{- if and $.Values.zoneKey (int .replicas) }}{{ $zones = append $zones . }}{{ end }}
{{- end }}
{{- $zones = $zones | default (list dict) }}
{{- range $component, $role := dict "gateway" .Values.gateways "worker" .Values.workers }}
{{- range $index, $zone := $zones }}
{{- $values := deepCopy $role }}
{{- with $zone.name }}
  {{- $_ := set $values "nodeSelector" (merge (pick (get $inZone .) $.Values.zoneKey) ($values.nodeSelector | default dict)) }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
{{- /* The first keeps its name and selector, so that setting zoneKey interrupts nothing. */}}
metadata: {{- include "holdfast.metadata" (list $ (ternary (print "-" $component) (print "-" $component "-" $zone.name) (eq $index 0)) $component) | nindent 2 }}
spec:
  replicas: {{ if ($.Values.recover).enabled }}0{{ else }}{{ div (sub (add $values.replicas (len $zones) -1) $index) (len $zones) }}{{ end }}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels:
      {{- include "holdfast.selector" (list $ $component) | nindent 6 }}
      {{- if $index }}
      holdfast/zone: {{ quote $zone.name }}
      {{- end }}
  template: {{- include "holdfast.pod" (dict "root" $ "component" $component "values" $values "zone" $zone.name) | nindent 4 }}
{{- end }}
{{- end }}
{{- range .Values.nodes.zones }}
{{- $values := mergeOverwrite (deepCopy $.Values.nodes) (dict "nodeSelector" (get $inZone .name)) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "holdfast.metadata" (list $ (printf "-node-%s" .name) "node") | nindent 2 }}
spec:
  replicas: {{ .replicas }}
  serviceName: {{ include "holdfast.name" $ }}-nodes
  podManagementPolicy: Parallel
  {{- /* Rolling updates ignore disruption budgets, and would restart a node in every zone at once. See roll.yaml. */}}
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels:
      {{- include "holdfast.selector" (list $ "node") | nindent 6 }}
      holdfast/zone: {{ quote .name }}
  template: {{- include "holdfast.pod" (dict "root" $ "component" "node" "zone" .name "values" $values) | nindent 4 }}
  volumeClaimTemplates:
    {{- range until (int $values.drives) }}
    {{- include "holdfast.claim" (list (printf "drive-%d" (add1 .)) $values) | nindent 4 }}
    {{- end }}
{{- end }}
{{- range list "gateway" "worker" "node" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "holdfast.metadata" (list $ (printf "-%s" .) .) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "holdfast.selector" (list $ .) | nindent 6 }}
{{- end }}
{{- end }}
