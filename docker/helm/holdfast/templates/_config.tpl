{{/* One TOML value. Helm's toToml writes every number as a float, which Holdfast refuses. */}}
{{- define "holdfast.tomlValue" -}}
{{- $items := list -}}
{{- if kindIs "map" . -}}
  {{- range $key, $value := . -}}
    {{- $items = append $items (printf "%s = %s" (toJson $key) (include "holdfast.tomlValue" $value)) -}}
  {{- end -}}
  { {{ join ", " $items }} }
{{- else if kindIs "slice" . -}}
  {{- range . -}}
    {{- $items = append $items (include "holdfast.tomlValue" .) -}}
  {{- end -}}
  [{{ join ", " $items }}]
{{- else -}}
  {{- toJson . -}}
{{- end -}}
{{- end -}}

{{/* The configuration of a process. Takes a dict of root, component and perhaps zone. prepare.sh fills in the @WORDS@. */}}
{{- define "holdfast.config" -}}
{{- $values := .root.Values -}}
{{- $config := deepCopy $values.config -}}
{{- $own := dict "cluster" (dict "region" $values.region "data" "/data") "admin" (dict "listen" "@ANY_IP@:9001") -}}
{{- if $values.monitoring.serviceMonitor -}}
  {{- $_ := set $own.admin "metrics_token_file" "/etc/holdfast/metrics/token" -}}
{{- end -}}
{{- if $values.database.cloudnativepg.enabled -}}
  {{- $_ := set $own "metadata" (dict "failover" "standbys") -}}
{{- end -}}
{{- if ($values.tls).existingSecret -}}
  {{- $_ := set $own "tls" (dict "cert" "/etc/holdfast/tls/tls.crt" "key" "/etc/holdfast/tls/tls.key") -}}
{{- else if and (eq .component "worker") (include "holdfast.hasWorkerTls" .root) -}}
  {{- $_ := set $own "tls" (dict "cert" "/run/holdfast/peers/cert.pem" "key" "/run/holdfast/peers/key.pem") -}}
{{- end -}}
{{- with .zone -}}
  {{- $_ := set $own.cluster "zone" . -}}
{{- end -}}
{{- if eq .component "node" -}}
  {{- $drives := list -}}
  {{- range until (int $values.nodes.drives) -}}
    {{- $drives = append $drives (printf "/drives/%d" (add1 .)) -}}
  {{- end -}}
  {{- $config = pick $config "storage_node" -}}
  {{- $own = dict "storage_node" (dict "node" "@POD_NAME@" "zone" .zone "region" $values.region "listen" "@ANY_IP@:9100" "drives" $drives) -}}
{{- else if eq .component "worker" -}}
  {{- $config = omit $config "storage_node" -}}
  {{- with $config.gateway -}}
    {{- $_ := set $config "gateway" (pick . "memory_budget_bytes") -}}
  {{- end -}}
  {{- /* A worker advertises its listener to the gateways, and the host name of a Deployment's pod does not resolve. */ -}}
  {{- $_ := set $own.admin "listen" "@POD_IP@:9001" -}}
{{- else -}}
  {{- if eq .component "gateway" -}}
    {{- $config = omit $config "storage_node" -}}
  {{- end -}}
  {{- $_ := set $own "gateway" (dict "listen" "@ANY_IP@:9000") -}}
{{- end -}}
{{- if ne .component "serve" -}}
  {{- $_ := set $own "peers" (ternary (dict "secret" "/run/holdfast/peers/secret") (dict "certs" "/run/holdfast/peers") (eq (include "holdfast.peersType" .root) "secret")) -}}
{{- end -}}
{{- range $section, $settings := $own -}}
  {{- range $key, $_ := $settings -}}
    {{- if hasKey (get $config $section | default dict) $key -}}
      {{- fail (printf "config.%s.%s is set by the chart: remove it from your values" $section $key) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- range $section, $settings := merge $config $own }}
[{{ $section }}]
{{- range $key, $value := $settings }}
{{- if not (kindIs "invalid" $value) }}
{{ $key }} = {{ include "holdfast.tomlValue" $value }}
{{- end }}
{{- end }}
{{ end -}}
{{- end -}}

{{/* The file for `holdfast admin apply`. */}}
{{- define "holdfast.clusterFile" -}}
{{- $name := include "holdfast.name" . -}}
{{- $domain := .Values.nodes.domain | default (printf "%s-nodes.%s.svc" $name .Release.Namespace) -}}
{{ .Values.apply.file | trimPrefix "\ufeff" | replace "\r\n" "\n" }}
{{- if eq .Values.mode "cluster" }}
{{- range $zone := .Values.nodes.zones }}
{{- range until (int $zone.replicas) }}
{{- $pod := printf "%s-node-%s-%d" $name $zone.name . }}

[[node]]
name = "{{ $pod }}"
address = "{{ $pod }}.{{ $domain }}:9100"
zone = "{{ $zone.name }}"
{{- end }}
{{- end }}
{{- if not .Values.join }}

[[policy]]
name = "default"
layout = "{{ .Values.apply.layout }}"
protect = "{{ .Values.apply.protect }}"
{{- with .Values.apply.regionCopies }}
region_copies = {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}
