{{/* The prefix of all names. A StatefulSet's name, with its zone, may have 52 characters. */}}
{{- define "holdfast.name" -}}
{{- $app := .Values.nameOverride | default "holdfast" -}}
{{- $name := .Values.fullnameOverride | default (ternary .Release.Name (printf "%s-%s" .Release.Name $app) (contains $app .Release.Name)) -}}
{{- if gt (len $name) 30 -}}
{{- $name = printf "%s-%s" (trunc 23 $name | trimSuffix "-") (sha256sum $name | trunc 6) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "holdfast.keysSecret" -}}
{{- .Values.keys.existingSecret | default (printf "%s-keys" (include "holdfast.name" .)) -}}
{{- end -}}

{{- define "holdfast.peersSecret" -}}
{{- .Values.peers.existingSecret | default (printf "%s-peers" (include "holdfast.name" .)) -}}
{{- end -}}

{{- define "holdfast.databaseCaSecret" -}}
{{- $own := include "holdfast.serverTlsSecret" . | default .Values.database.caSecret -}}
{{- ternary (printf "%s-db-ca" (include "holdfast.name" .)) $own .Values.database.cloudnativepg.enabled -}}
{{- end -}}

{{/* The component that serves S3. */}}
{{- define "holdfast.front" -}}
{{- ternary "serve" "gateway" (eq .Values.mode "serve") -}}
{{- end -}}

{{/* Takes (list $ COMPONENT). Selectors can't be changed later, so these hold no version. */}}
{{- define "holdfast.selector" -}}
app.kubernetes.io/name: {{ (first .).Values.nameOverride | default "holdfast" | quote }}
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end -}}

{{/* Takes (list $ NAME-SUFFIX COMPONENT). */}}
{{- define "holdfast.metadata" -}}
{{- $root := first . -}}
name: {{ include "holdfast.name" $root }}{{ index . 1 }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "holdfast.selector" (list $root (last .)) | nindent 2 }}
  app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
  {{- with $root.Values.commonLabels }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end -}}

{{/* The pods of all storage nodes, which are also their names, separated by spaces. */}}
{{- define "holdfast.nodes" -}}
{{- $names := list -}}
{{- range $zone := .Values.nodes.zones -}}
  {{- range until (int $zone.replicas) -}}
    {{- $names = append $names (printf "%s-node-%s-%d" (include "holdfast.name" $) $zone.name .) -}}
  {{- end -}}
{{- end -}}
{{- join " " $names -}}
{{- end -}}

{{/* The pods of the chart's own database, separated by spaces. Empty if the release has another database. */}}
{{- define "holdfast.servers" -}}
{{- if and (eq .Values.mode "cluster") (not .Values.database.existingSecret) (not .Values.database.cloudnativepg.enabled) -}}
{{- $db := printf "%s-db" (include "holdfast.name" .) -}}
{{ $db }}-0 {{ $db }}-1 {{ $db }}-2
{{- end -}}
{{- end -}}

{{- define "holdfast.passwordsSecret" -}}
{{- .Values.database.patroni.existingSecret | default (printf "%s-db-passwords" (include "holdfast.name" .)) -}}
{{- end -}}

{{/* Takes the root and a list of volume claims. The first that is bound, if any. */}}
{{- define "holdfast.boundClaim" -}}
{{- $found := "" -}}
{{- range $claim := last . -}}
  {{- if not $found -}}
    {{- if dig "spec" "volumeName" "" (lookup "v1" "PersistentVolumeClaim" (first $).Release.Namespace $claim) }}{{ $found = $claim }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- $found -}}
{{- end -}}

{{/* A volume claim that shows that a store exists, even after `helm uninstall`. */}}
{{- define "holdfast.storeClaim" -}}
{{- $claims := list (printf "data-%s-0" (include "holdfast.name" .)) -}}
{{- if eq .Values.mode "cluster" -}}
  {{- $claims = list -}}
  {{- range $node := include "holdfast.nodes" . | splitList " " | compact -}}
    {{- range until (int $.Values.nodes.drives) }}{{ $claims = append $claims (printf "drive-%d-%s" (add1 .) $node) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- include "holdfast.boundClaim" (list . $claims) -}}
{{- end -}}

{{/* Of S3 and the admin API. */}}
{{- define "holdfast.scheme" -}}
{{- if (.Values.tls).existingSecret }}https{{ else }}http{{ end -}}
{{- end -}}
