{{- $isCluster := eq .Values.mode "cluster" -}}
{{- $store := printf "%s/%s" .Release.Namespace .Release.Name -}}
{{- if .Values.monitoring.serviceMonitor }}
{{- range $component, $job := ternary (dict "gateway" "gateways" "worker" "workers") (dict "serve" "serve") $isCluster }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "holdfast.metadata" (list $ (printf "-%s" $component) "monitoring") | nindent 2 }}
    {{- with $.Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "holdfast.selector" (list $ $component) | nindent 6 }}
  endpoints:
    - port: admin
      path: /metrics
      {{- if eq (include "holdfast.adminScheme" (list $ $component)) "https" }}
      {{- /* The certificate names no pod. */}}
      scheme: https
      tlsConfig: {insecureSkipVerify: true}
      {{- end }}
      authorization:
        credentials: {name: {{ include "holdfast.keysSecret" $ | quote }}, key: metrics-token}
      {{- /* Holdfast's `node` and `zone` labels name a drive's place, not the scraped pod's. */}}
      honorLabels: true
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        - {action: replace, targetLabel: store, replacement: {{ quote $store }}}
{{- end }}
{{- end }}
{{- if .Values.monitoring.alerts }}
{{- /* files/alerts.yaml is a link to the rules of docker/cluster. Each series is limited to this release. */}}
{{- $groups := (.Files.Get "files/alerts.yaml" | fromYaml).groups | required "files/alerts.yaml has no rules: it must link to docker/cluster/monitoring/alerts.yaml" }}
{{- $series := `\b(holdfast_\w+|up)\b` }}
{{- range $groups }}
  {{- range .rules }}
    {{- $expr := regexReplaceAll (print $series `([^{]|$)`) .expr "${1}{}${2}" }}
    {{- $expr = regexReplaceAll (print $series `\{`) $expr (printf `${1}{store=%q,` $store) | replace ",}" "}" }}
    {{- /* A deleted pod has no `up` series at all. */}}
    {{- $expr = regexReplaceAll `sum\(up\{[^}]*\}\)` $expr "(${0} or vector(0))" }}
    {{- if not $isCluster }}
      {{- $expr = regexReplaceAll `job=~?"(gateways|workers|\|)+"` $expr `job="serve"` }}
    {{- end }}
    {{- $_ := mergeOverwrite . (dict "expr" $expr "labels" (dict "store" $store)) }}
  {{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "holdfast.metadata" (list . "" "monitoring") | nindent 2 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}
