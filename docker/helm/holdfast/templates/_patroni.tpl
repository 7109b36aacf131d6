{{/* Takes a size of Kubernetes, such as 20Gi. */}}
{{- define "holdfast.quarterInMiB" -}}
{{- $unit := get (dict "M" 1 "G" 1024 "T" 1048576 "P" 1073741824) (regexFind "[MGTP]" .) -}}
{{- divf (mulf (regexFind "^[0-9.]+" .) $unit) 4 | int -}}
{{- end -}}

{{/* files/patroni.yaml is a link to the settings of docker/cluster. */}}
{{- define "holdfast.patroniConfig" -}}
{{- $config := .Files.Get "files/patroni.yaml" | fromYaml -}}
{{- $parameters := dig "bootstrap" "dcs" "postgresql" "parameters" nil $config | required "files/patroni.yaml has no settings: it must link to docker/cluster/patroni.yaml" -}}
{{- $quarter := include "holdfast.quarterInMiB" .Values.database.patroni.size | int -}}
{{- $_ := set $parameters "max_slot_wal_keep_size" (printf "%dMB" $quarter) -}}
{{- if lt $quarter (mul 1024 (trimSuffix "GB" $parameters.max_wal_size)) -}}
  {{- $_ = set $parameters "max_wal_size" (printf "%dMB" $quarter) -}}
{{- end -}}
{{- if include "holdfast.serverTlsSecret" . -}}
  {{- $config = mergeOverwrite $config (.Files.Get "files/patroni-tls.yaml" | fromYaml) -}}
{{- end -}}
{{- /* Patroni gives its ConfigMaps these labels. With the release's name among them, Argo CD would prune them. */ -}}
{{- $kubernetes := dict "namespace" .Release.Namespace "labels" (dict "app.kubernetes.io/component" "database") "scope_label" "holdfast/database" -}}
{{- merge (dict "scope" (printf "%s-db" (include "holdfast.name" .)) "kubernetes" $kubernetes) (omit $config "etcd3") | toJson -}}
{{- end -}}

{{- define "holdfast.serverImage" -}}
{{- $values := .Values.database.patroni -}}
{{- /* A digest in Holdfast's tag names only that image. */ -}}
{{- $tag := regexReplaceAll "@.*" (.Values.image.tag | default "" | toString) "" -}}
{{- $values.imageRepository | default (print .Values.image.repository "-database") }}:{{ coalesce $values.imageTag $tag .Chart.AppVersion -}}
{{- end -}}

{{- define "holdfast.serverSelector" -}}
{{ include "holdfast.selector" (list . "database") }}
holdfast/database: {{ include "holdfast.name" . }}-db
{{- end -}}

{{/* The pod template of a server. Patroni needs its own service account, whatever the overrides say. */}}
{{- define "holdfast.serverPod" -}}
{{- $account := dict "spec" (dict "serviceAccountName" (printf "%s-db" (include "holdfast.name" .)) "automountServiceAccountToken" true) -}}
{{- include "holdfast.overridden" (list (include "holdfast.plainServerPod" .) .Values.podOverride .Values.database.patroni.podOverride $account) -}}
{{- end -}}

{{/* roll.sh restarts the servers when this changes. It leaves out the default tag of the image, which is Holdfast's version. */}}
{{- define "holdfast.serverChecksum" -}}
{{- $image := include "holdfast.serverImage" . -}}
{{- $pod := include "holdfast.serverPod" . | replace $image (regexReplaceAll ":[^:]*$" $image "") -}}
{{- $config := omit (include "holdfast.patroniConfig" . | fromJson) "bootstrap" -}}
{{- print $pod .Values.database.patroni.imageTag (toJson $config) | sha256sum -}}
{{- end -}}

{{- define "holdfast.plainServerPod" -}}
{{- $values := .Values.database.patroni -}}
{{- $selector := include "holdfast.serverSelector" . -}}
{{- $tls := include "holdfast.serverTlsSecret" . -}}
{{- $api := ternary "port: patroni" "port: patroni, scheme: HTTPS" (not $tls) -}}
metadata:
  labels:
    {{- $selector | nindent 4 }}
    {{- with .Values.commonLabels }}{{ toYaml . | nindent 4 }}{{ end }}
  annotations:
    kubectl.kubernetes.io/default-container: postgresql
    {{- with $values.podAnnotations }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- include "holdfast.podDefaults" . | nindent 2 }}
  {{- /* PostgreSQL ends its connections and writes a checkpoint. */}}
  terminationGracePeriodSeconds: 60
  nodeSelector: {{ toJson $values.nodeSelector }}
  tolerations: {{ toJson $values.tolerations }}
  {{- if .Values.nodes.onePerMachine }}
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- $selector | nindent 14 }}
  {{- end }}
  topologySpreadConstraints:
    - topologyKey: {{ .Values.zoneKey | default "topology.kubernetes.io/zone" }}
      maxSkew: 1
      whenUnsatisfiable: {{ if .Values.zoneKey }}DoNotSchedule{{ else }}ScheduleAnyway{{ end }}
      labelSelector:
        matchLabels: {{- $selector | nindent 10 }}
  containers:
    - name: postgresql
      command: [sh, /cluster/database.sh]
      {{- include "holdfast.container" (dict "root" . "image" (include "holdfast.serverImage" .)) | nindent 6 }}
      env:
        - name: PATRONI_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: POD_IP
          valueFrom: {fieldRef: {fieldPath: status.podIP}}
        {{- /* For `kubectl exec`. */}}
        - {name: PATRONICTL_CONFIG_FILE, value: /cluster/patroni.yaml}
        - {name: PGHOST, value: /tmp}
        - {name: PGUSER, value: postgres}
        {{- /* Without a password, any pod could change Patroni's settings. */}}
        - {name: PATRONI_RESTAPI_USERNAME, value: patroni}
        {{- range $key, $variable := dict "holdfast" "HOLDFAST_DATABASE" "superuser" "PATRONI_SUPERUSER" "replication" "PATRONI_REPLICATION" "patroni" "PATRONI_RESTAPI" }}
        - name: {{ $variable }}_PASSWORD
          valueFrom: {secretKeyRef: {name: {{ include "holdfast.passwordsSecret" $ | quote }}, key: {{ $key }}}}
        {{- end }}
      ports:
        - {name: postgresql, containerPort: 5432}
        - {name: patroni, containerPort: 8008}
      {{- /* Patroni opens its port only when the Kubernetes API responds. */}}
      startupProbe: {httpGet: {path: /liveness, {{ $api }}}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 1800}
      {{- /*
      /readiness passes before Patroni counts a standby in its quorum. If the budget let the leader go then, the new one
      would wait for commits on the stopped leader alone, for two more cycles of Patroni.
      */}}
      readinessProbe: {httpGet: {path: "/read-only-quorum?lag=16MB", {{ $api }}}, periodSeconds: 3, timeoutSeconds: 5, failureThreshold: 2}
      livenessProbe: {httpGet: {path: /liveness, {{ $api }}}, periodSeconds: 10, timeoutSeconds: 10, failureThreshold: 6}
      resources: {{ toJson $values.resources }}
      volumeMounts:
        - {name: data, mountPath: /data}
        - {name: settings, mountPath: /cluster, readOnly: true}
        - {name: monitor, mountPath: /database/holdfast_database, readOnly: true}
        - {name: tmp, mountPath: /tmp}
        - {name: shm, mountPath: /dev/shm}
        {{- if $tls }}
        - {name: database-tls, mountPath: /tls, readOnly: true}
        {{- end }}
  volumes:
    - {name: settings, configMap: {name: {{ include "holdfast.name" . }}-db-settings}}
    - {name: monitor, configMap: {name: {{ include "holdfast.name" . }}-db-monitor}}
    - {name: tmp, emptyDir: {}}
    - {name: shm, emptyDir: {medium: Memory}}
    {{- with $tls }}
    - {name: database-tls, secret: {secretName: {{ . }}}}
    {{- end }}
{{- end -}}

{{/* The name of a bound volume claim of a server, if there is one. */}}
{{- define "holdfast.serverClaim" -}}
{{- $claims := list -}}
{{- range include "holdfast.servers" . | splitList " " }}{{ $claims = append $claims (print "data-" .) }}{{ end -}}
{{- include "holdfast.boundClaim" (list . $claims) -}}
{{- end -}}

{{/* Refuses to create servers that would start empty or outdated, or wait forever. */}}
{{- define "holdfast.checkServers" -}}
{{- $name := include "holdfast.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- if gt (len (.Values.apply.regionCopies | default list)) 1 -}}
  {{- fail "apply.regionCopies names several regions, which need database.existingSecret: the chart's own database is in one region" -}}
{{- end -}}
{{- if not (lookup "apps/v1" "StatefulSet" $namespace (print $name "-db")) -}}
  {{- $claim := include "holdfast.serverClaim" . -}}
  {{- $isKnown := dig "metadata" "annotations" "initialize" "" (lookup "v1" "ConfigMap" $namespace (print $name "-db-config")) -}}
  {{- $hasStore := or (include "holdfast.storeClaim" .) (lookup "v1" "Service" $namespace (print $name "-nodes")) -}}
  {{- $delete := printf "kubectl -n %s delete pvc,configmaps -l holdfast/database=%s-db" $namespace $name -}}
  {{- if and $claim (not $isKnown) -}}
    {{- fail (printf "the volume claim %s exists, but Patroni's ConfigMap %s-db-config does not, so an outdated server could take the lead. Restore the ConfigMaps from your backup, or see \"A lost database\" in docs/kubernetes.md. If this release never had data, run: %s" $claim $name $delete) -}}
  {{- else if and (not $claim) $hasStore (not (.Values.recover).enabled) -}}
    {{- fail "this release has storage nodes, and these values would give them an empty database. Set database.existingSecret or database.cloudnativepg.enabled as before. If the database is lost, see \"A lost database\" in docs/kubernetes.md. If this release never had data, follow \"Uninstall\" there, and install it again" -}}
  {{- else if and $claim (not $hasStore) -}}
    {{- fail (printf "the database's volume claim %s exists, but no claim of a storage node does, so its objects would have no data. Set nodes.zones as before, or restore those claims. For a new, empty store, run: %s" $claim $delete) -}}
  {{- else if and (not $claim) (not $hasStore) $isKnown -}}
    {{- fail (printf "Patroni's ConfigMaps describe a database whose volume claims are gone, and the servers would wait for it forever. For a new, empty store, run: %s" $delete) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
