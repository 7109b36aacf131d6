{{/* Takes (list $ TEMPLATE), and renders it only once: each lookup is a request to the API server. */}}
{{- define "holdfast.cached" -}}
{{- if not (hasKey (first .) (last .)) }}{{ $_ := set (first .) (last .) (include (last .) (first .)) }}{{ end -}}
{{- get (first .) (last .) -}}
{{- end -}}

{{/* `secret` or `certificates`. */}}
{{- define "holdfast.peersType" -}}
{{- .Values.peers.type | default (include "holdfast.cached" (list . "holdfast.defaultPeersType")) -}}
{{- end -}}

{{/* A release keeps its type, even if its Secret was deleted. */}}
{{- define "holdfast.defaultPeersType" -}}
{{- $new := ternary "certificates" "secret" (not .Values.peers.existingSecret) -}}
{{- coalesce (include "holdfast.storedPeersType" .) (include "holdfast.runningPeersType" .) $new -}}
{{- end -}}

{{/* The type that the peers Secret is for. Empty if Helm can't see the Secret. */}}
{{- define "holdfast.storedPeersType" -}}
{{- $data := (lookup "v1" "Secret" .Release.Namespace (include "holdfast.peersSecret" .)).data | default dict -}}
{{- if hasKey $data "secret" }}secret{{ else if pick $data "root-key.pem" "authority-key.pem" }}certificates{{ end -}}
{{- end -}}

{{/* Empty before the installation. */}}
{{- define "holdfast.runningPeersType" -}}
{{- with dig "data" "gateway.toml" "" (lookup "v1" "ConfigMap" .Release.Namespace (include "holdfast.name" .)) -}}
  {{- ternary "secret" "certificates" (contains "/run/holdfast/peers/secret" .) -}}
{{- end -}}
{{- end -}}

{{/* The Secret with the certificate of the chart's own database. Empty if that database has no TLS. */}}
{{- define "holdfast.serverTlsSecret" -}}
{{- if and (include "holdfast.servers" .) (or .Values.database.caSecret (include "holdfast.cached" (list . "holdfast.hasServerTls"))) -}}
  {{- include "holdfast.name" . }}-db-tls
{{- end -}}
{{- end -}}

{{/* Running servers keep what they have, because the gateways can't switch at the same moment as the leader. */}}
{{- define "holdfast.hasServerTls" -}}
{{- $db := printf "%s-db" (include "holdfast.name" .) -}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (print $db "-settings") -}}
  {{- if contains "ssl_cert_file" (get .data "patroni.yaml") }}true{{ end -}}
{{- else -}}
  {{- $isDefault := and (not .Values.peers.existingSecret) (eq (include "holdfast.peersType" .) "certificates") -}}
  {{- if or $isDefault (lookup "v1" "Secret" .Release.Namespace (print $db "-tls")) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/*
Whether the admin listeners of workers serve HTTPS with their peer certificates. A gateway's can't, because S3 would too:
it accepts TLS beside plain HTTP, and the Jobs use that.
A release that names both its type and its Secret may be older than this default, and be scraped over HTTP.
*/}}
{{- define "holdfast.hasWorkerTls" -}}
{{- $isChosen := and .Values.peers.type .Values.peers.existingSecret -}}
{{- if and (eq (include "holdfast.peersType" .) "certificates") (not $isChosen) }}true{{ end -}}
{{- end -}}

{{/* Of a component's admin listener. Takes (list $ COMPONENT). */}}
{{- define "holdfast.adminScheme" -}}
{{- if and (eq (last .) "worker") (include "holdfast.hasWorkerTls" (first .)) }}https{{ else }}{{ include "holdfast.scheme" (first .) }}{{ end -}}
{{- end -}}

{{/* Refuses values that would cut the pods off from each other or from their database. */}}
{{- define "holdfast.checkEncryption" -}}
{{- $type := include "holdfast.peersType" . -}}
{{- $stored := include "holdfast.storedPeersType" . -}}
{{- $running := include "holdfast.runningPeersType" . -}}
{{- $secret := include "holdfast.peersSecret" . -}}
{{- $advice := "see \"Encrypt an existing release\" in docs/kubernetes.md" -}}
{{- if and $stored (ne $stored $type) (not .Values.peers.existingSecret) -}}
  {{- fail (printf "peers.type is %s, but the Secret %s was generated for the type %s. Remove peers.type, or %s" $type $secret $stored $advice) -}}
{{- end -}}
{{- if and $running (not .Values.nodes.force) -}}
  {{- if ne $running $type -}}
    {{- fail (printf "these values change peers.type from %s to %s, and new pods could not reach the running ones. Set peers as before, or accept the interruption with nodes.force" $running $type) -}}
  {{- end -}}
  {{- $gateways := lookup "apps/v1" "Deployment" .Release.Namespace (printf "%s-gateway" (include "holdfast.name" .)) -}}
  {{- range dig "spec" "template" "spec" "volumes" list $gateways -}}
    {{- if and (eq .name "peers") (not $stored) (not $.Values.peers.existingSecret) (ne (.secret).secretName $secret) -}}
      {{- fail (printf "the running pods use the Secret %s, and would not trust a generated one. Set peers.existingSecret as before, or accept the interruption with nodes.force" (.secret).secretName) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if and (.Values.tls).existingSecret (ne $type "certificates") -}}
  {{- fail "in a cluster, tls.existingSecret needs peers.type=certificates: pods call each other by their addresses, which your certificate does not cover" -}}
{{- end -}}
{{- if and (include "holdfast.servers" .) .Values.database.caSecret -}}
  {{- $generated := include "holdfast.serverTlsSecret" . -}}
  {{- if ne .Values.database.caSecret $generated -}}
    {{- fail (printf "database.caSecret needs database.existingSecret: the chart's own database uses only the Secret %s, which the chart generates" $generated) -}}
  {{- end -}}
  {{- if and (lookup "v1" "Secret" .Release.Namespace "") (not (include "holdfast.hasServerTls" .)) -}}
    {{- fail (printf "database.caSecret is set, but the chart's database has no TLS in this release. Remove the value, or %s" $advice) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
