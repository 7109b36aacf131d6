{{- define "holdfast.databaseDefaults" -}}
instances: 3
affinity: {podAntiAffinityType: required, topologyKey: kubernetes.io/hostname}
storage:
  size: {{ .size }}
  {{- with .storageClass }}
  storageClass: {{ quote . }}
  {{- end }}
postgresql:
  # A commit waits for one standby, and only a standby that has all commits is promoted.
  synchronous: {method: any, number: 1, dataDurability: required, failoverQuorum: true}
  parameters:
    # The operator keeps the slot of a dead standby, whose log would fill the leader's volume.
    max_slot_wal_keep_size: {{ include "holdfast.slotLogLimit" . }}
{{- end -}}

{{/* A quarter of the volume that holds the log, in PostgreSQL's units. Takes database.cloudnativepg. */}}
{{- define "holdfast.slotLogLimit" -}}
{{- $size := .size -}}
{{- range list "storage" "walStorage" -}}
  {{- $volume := get ($.spec | default dict) . | default dict -}}
  {{- $own := $volume.size | default (dig "pvcTemplate" "resources" "requests" "storage" "" $volume) -}}
  {{- $size = regexFind "^[0-9.]+[MGTP]" (toString $own) | default $size -}}
{{- end -}}
{{ include "holdfast.quarterInMiB" $size }}MB
{{- end -}}

{{- with .Values.database.cloudnativepg }}
{{- if .enabled }}
{{- $spec := include "holdfast.databaseDefaults" . | fromYaml }}
{{- with $.Values.zoneKey }}
  {{- $pods := dict "matchLabels" (dict "cnpg.io/cluster" (printf "%s-db" (include "holdfast.name" $))) }}
  {{- $_ := set $spec "topologySpreadConstraints" (list (dict "topologyKey" . "maxSkew" 1 "whenUnsatisfiable" "DoNotSchedule" "labelSelector" $pods)) }}
{{- end }}
{{- /* A Cluster has one way to bootstrap. By default each gives the password to the role `app`, not to the pods' role. */}}
{{- $method := pick (.spec.bootstrap | default dict) "recovery" "pg_basebackup" | keys | first | default "initdb" }}
{{- $bootstrap := dict "database" "holdfast" "owner" "holdfast" }}
{{- if eq $method "initdb" }}{{ $_ := merge $bootstrap (dict "encoding" "UTF8" "dataChecksums" true) }}{{ end }}
{{- $_ := set $spec "bootstrap" (dict $method $bootstrap) }}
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
