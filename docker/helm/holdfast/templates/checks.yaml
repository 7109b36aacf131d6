{{- /* Refuses combinations of values that the schema can't describe. Renders nothing. */ -}}
{{- $name := include "holdfast.name" . -}}
{{- $database := .Values.database -}}
{{- if and $database.cloudnativepg.enabled (or $database.existingSecret $database.caSecret) -}}
  {{- fail "database.cloudnativepg.enabled creates a database, so database.existingSecret and database.caSecret must be empty" -}}
{{- end -}}
{{- if and .Values.monitoring.alerts (not .Values.monitoring.serviceMonitor) -}}
  {{- fail "monitoring.alerts needs monitoring.serviceMonitor, which adds the labels that the rules select" -}}
{{- end -}}
{{- range $key, $ingress := pick .Values "ingress" "consoleIngress" -}}
  {{- if and $ingress.enabled (not $ingress.hosts) -}}
    {{- fail (printf "%s.enabled needs at least one name in %s.hosts" $key $key) -}}
  {{- end -}}
{{- end -}}
{{- if and .Values.ingress.enabled (.Values.consoleIngress).enabled -}}
  {{- range .Values.consoleIngress.hosts -}}
    {{- if has . $.Values.ingress.hosts -}}
      {{- fail (printf "%s is in ingress.hosts and consoleIngress.hosts: give the console a name of its own, or an uploaded page could use its sessions" .) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if and .Release.IsUpgrade (not (lookup "v1" "ConfigMap" .Release.Namespace $name)) -}}
  {{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items -}}
    {{- $labels := .metadata.labels | default dict -}}
    {{- if and (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (has (get $labels "app.kubernetes.io/name") (list "holdfast" $.Values.nameOverride)) (has (get $labels "app.kubernetes.io/component") (list "node" "serve")) (not (hasPrefix (print $name "-node-") .metadata.name)) (ne $name .metadata.name) -}}
      {{- fail (printf "this release has the StatefulSet %s, and the name %s would replace it with an empty store: nameOverride and fullnameOverride can't be changed" .metadata.name $name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- if and (eq .Values.mode "serve") (or .Values.join .Values.apply.regionCopies) -}}
  {{- fail "join and apply.regionCopies need mode=cluster: to copy the buckets of one pod, see docs/links.md" -}}
{{- end -}}
{{- if .Values.join -}}
  {{- range list "keys" "peers" "database" -}}
    {{- if not (get $.Values .).existingSecret -}}
      {{- fail (printf "join needs %s.existingSecret, because all regions share it: copy that Secret from the first region" .) -}}
    {{- end -}}
  {{- end -}}
  {{- if not (hasSuffix (print "-" .Values.region) (print "-" .Release.Name)) -}}
    {{- fail (printf "join needs a release name that ends in the value of region, such as holdfast-%s: storage nodes are named after their release, and must differ among regions" .Values.region) -}}
  {{- end -}}
  {{- if or (ne .Values.apply.layout "copies:3") (ne .Values.apply.protect "node") .Values.apply.regionCopies -}}
    {{- fail "all regions share the default policy: with join, remove apply.layout, apply.protect and apply.regionCopies, and set them in the first region" -}}
  {{- end -}}
{{- end -}}
{{- if eq .Values.mode "serve" -}}
  {{- if (.Values.recover).enabled -}}
    {{- fail "recover.enabled needs mode=cluster: one pod rebuilds a missing SQLite database when it starts" -}}
  {{- end -}}
  {{- if lookup "v1" "Service" .Release.Namespace (printf "%s-nodes" $name) -}}
    {{- fail "this release is a cluster, and mode=serve would replace it with an empty store: pass the values that you installed it with" -}}
  {{- end -}}
{{- else -}}
  {{- if lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
    {{- fail "this release runs with mode=serve, and mode=cluster would replace it with an empty store: install the cluster as another release" -}}
  {{- end -}}
  {{- if include "holdfast.servers" . -}}
    {{- include "holdfast.checkServers" . -}}
  {{- end -}}
  {{- include "holdfast.checkEncryption" . -}}
  {{- $zones := dict -}}
  {{- range .Values.nodes.zones -}}
    {{- if hasKey $zones .name -}}
      {{- fail (printf "nodes.zones has two zones named %s" .name) -}}
    {{- end -}}
    {{- $_ := set $zones .name true -}}
    {{- /* Kubernetes refuses this too, but only after Helm has changed the nodes' configuration. */ -}}
    {{- with lookup "apps/v1" "StatefulSet" $.Release.Namespace (printf "%s-node-%s" $name .name) -}}
      {{- if ne (len .spec.volumeClaimTemplates) (int $.Values.nodes.drives) -}}
        {{- fail (printf "nodes.drives was %d, and the volumes of a StatefulSet can't change: see \"Grow and shrink\" in docs/kubernetes.md" (len .spec.volumeClaimTemplates)) -}}
      {{- end -}}
    {{- end -}}
    {{- if and (eq $.Values.apply.protect "zone") (gt (int .replicas) 1) (not .nodeSelector) (not $.Values.zoneKey) -}}
      {{- fail (printf "apply.protect=zone needs a nodeSelector for zone %s, or zoneKey: without one its pods may run anywhere" .name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
