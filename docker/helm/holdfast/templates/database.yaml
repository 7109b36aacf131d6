{{- define "holdfast.databaseDefaults" -}}
instances: 3
bootstrap:
  initdb: {database: holdfast, owner: holdfast, encoding: UTF8, dataChecksums: true}
affinity: {podAntiAffinityType: required, topologyKey: kubernetes.io/hostname}
storage:
  size: {{ .size }}
  {{- with .storageClass }}
  storageClass: {{ quote . }}
  {{- end }}
postgresql:
  # A commit waits for one standby, and only a standby that has all commits is promoted.
  synchronous: {method: any, number: 1, dataDurability: required, failoverQuorum: true}
{{- end -}}

{{- with .Values.database.cloudnativepg }}
{{- if .enabled }}
{{- $spec := include "holdfast.databaseDefaults" . | fromYaml }}
{{- with $.Values.zoneKey }}
  {{- $pods := dict "matchLabels" (dict "cnpg.io/cluster" (printf "%s-db" (include "holdfast.name" $))) }}
  {{- $_ := set $spec "topologySpreadConstraints" (list (dict "topologyKey" . "maxSkew" 1 "whenUnsatisfiable" "DoNotSchedule" "labelSelector" $pods)) }}
{{- end }}
{{- /* A Cluster has one way to bootstrap, such as a recovery. */}}
{{- if .spec.bootstrap }}{{ $_ := unset $spec "bootstrap" }}{{ end }}
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata:
  {{- include "holdfast.metadata" (list $ "-db" "database") | nindent 2 }}
  annotations:
    {{- /* Deleting a Cluster deletes its volumes, and with them the names of all objects. */}}
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec: {{- mergeOverwrite $spec .spec | toYaml | nindent 2 }}
{{- end }}
{{- end }}
