apiVersion: v1
kind: ConfigMap
metadata: {{- include "holdfast.metadata" (list . "" "config") | nindent 2 }}
data:
  prepare.sh: {{ .Files.Get "files/prepare.sh" | toYaml | indent 2 | trim }}
  cluster.toml: {{ printf "%s\n" (include "holdfast.clusterFile" . | trim) | toYaml | indent 2 | trim }}
  {{- range ternary (list "serve") (list "gateway" "worker") (eq .Values.mode "serve") }}
  {{ . }}.toml: | {{- include "holdfast.config" (dict "root" $ "component" .) | trim | nindent 4 }}
  {{- end }}
  {{- if eq .Values.mode "cluster" }}
  roll.sh: {{ .Files.Get "files/roll.sh" | toYaml | indent 2 | trim }}
  recover.sh: {{ .Files.Get "files/recover.sh" | toYaml | indent 2 | trim }}
  {{- range $zone := .Values.nodes.zones }}
  {{- range ternary (list "node") (list "node" "gateway" "worker") (not $.Values.zoneKey) }}
  {{ . }}-{{ $zone.name }}.toml: | {{- include "holdfast.config" (dict "root" $ "component" . "zone" $zone.name) | trim | nindent 4 }}
  {{- end }}
  {{- end }}
  {{- end }}
