{{/* What all containers have in common. Takes a dict of root, and of values (the component's) or image. */}}
{{- define "holdfast.container" -}}
{{- $image := .root.Values.image -}}
image: {{ .image | default (printf "%s:%s" $image.repository (coalesce (.values).imageTag $image.tag .root.Chart.AppVersion)) | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/* What all pods have in common. */}}
{{- define "holdfast.podDefaults" -}}
automountServiceAccountToken: false
{{- /* A Service named holdfast would add HOLDFAST_* variables. */}}
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end -}}

{{- define "holdfast.rootKeyEnv" -}}
- name: HOLDFAST_REGION
  value: {{ quote .Values.region }}
- name: HOLDFAST_ACCESS_KEY
  valueFrom: {secretKeyRef: {name: {{ include "holdfast.keysSecret" . | quote }}, key: access-key}}
- name: HOLDFAST_SECRET_KEY
  valueFrom: {secretKeyRef: {name: {{ include "holdfast.keysSecret" . | quote }}, key: secret-key}}
{{- end -}}

{{- define "holdfast.databaseEnv" -}}
{{- $db := printf "%s-db" (include "holdfast.name" .) -}}
{{- $verified := "?sslmode=verify-full&sslrootcert=/etc/holdfast/database/ca.crt" -}}
{{- if .Values.database.cloudnativepg.enabled }}
- name: DATABASE_PASSWORD
  valueFrom: {secretKeyRef: {name: {{ $db }}-app, key: password}}
- name: HOLDFAST_METADATA_URL
  value: postgres://holdfast:$(DATABASE_PASSWORD)@{{ $db }}-rw:5432/holdfast{{ $verified }}
{{- else if .Values.database.existingSecret }}
- name: HOLDFAST_METADATA_URL
  valueFrom: {secretKeyRef: {name: {{ quote .Values.database.existingSecret }}, key: url}}
{{- else if include "holdfast.servers" . }}
- name: DATABASE_PASSWORD
  valueFrom: {secretKeyRef: {name: {{ include "holdfast.passwordsSecret" . | quote }}, key: holdfast}}
- name: HOLDFAST_METADATA_URL
  value: postgres://holdfast:$(DATABASE_PASSWORD)@{{ include "holdfast.servers" . | replace " " "," }}/holdfast{{ if include "holdfast.serverTlsSecret" . }}{{ $verified }}{{ end }}
{{- end }}
{{- end -}}

{{/* A container that runs prepare.sh. Takes the dict of holdfast.pod. */}}
{{- define "holdfast.prepare" -}}
{{ include "holdfast.container" . }}
env:
  - name: POD_NAME
    valueFrom: {fieldRef: {fieldPath: metadata.name}}
  - name: POD_IP
    valueFrom: {fieldRef: {fieldPath: status.podIP}}
  - name: CONFIG_FILE
    value: {{ .component }}{{ with .zone }}-{{ . }}{{ end }}.toml
  {{- if ne .component "serve" }}
  - name: PEER_ROLE
    value: {{ .component }}
  - name: PEERS_FILE
    value: {{ ternary "secret" "authority-key.pem" (eq (include "holdfast.peersType" .root) "secret") }}
  {{- end }}
resources: {{ include "holdfast.helperResources" .root }}
volumeMounts:
  - {name: chart, mountPath: /etc/holdfast/chart, readOnly: true}
  - {name: run, mountPath: /run/holdfast}
  - {name: prepare-tmp, mountPath: /tmp}
  {{- if ne .component "serve" }}
  - {name: peers, mountPath: /etc/holdfast/peers, readOnly: true}
  {{- end }}
{{- end -}}

{{/* The pod template of a process. Takes a dict of root, component, values (the component's) and perhaps zone. */}}
{{- define "holdfast.pod" -}}
{{- include "holdfast.overridden" (list (include "holdfast.plainPod" .) .root.Values.podOverride .values.podOverride) -}}
{{- end -}}

{{- define "holdfast.plainPod" -}}
{{- $root := .root -}}
{{- $isNode := eq .component "node" -}}
{{- $servesS3 := has .component (list "serve" "gateway") -}}
{{- $hasToken := and (not $isNode) $root.Values.monitoring.serviceMonitor -}}
{{- $databaseCa := ternary "" (include "holdfast.databaseCaSecret" $root) $isNode -}}
{{- $secretFiles := ternary "" $root.Values.secretFiles $isNode -}}
{{- $tls := ternary "" ($root.Values.tls).existingSecret $isNode -}}
{{- $selector := include "holdfast.selector" (list $root .component) -}}
metadata:
  labels:
    {{- $selector | nindent 4 }}
    {{- with $root.Values.commonLabels }}{{ toYaml . | nindent 4 }}{{ end }}
    {{- with .zone }}
    holdfast/zone: {{ quote . }}
    {{- end }}
  annotations:
    checksum/config: {{ print (include "holdfast.config" .) ($root.Files.Get "files/prepare.sh") | sha256sum | quote }}
    kubectl.kubernetes.io/default-container: holdfast
    {{- with .values.podAnnotations }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- include "holdfast.podDefaults" $root | nindent 2 }}
  {{- $stopTimeout := dig "gateway" "stop_timeout_seconds" 30 $root.Values.config }}
  {{- if kindIs "string" $stopTimeout }}
  {{- fail "config.gateway.stop_timeout_seconds must be a number without a unit: the chart computes the grace period from it" }}
  {{- end }}
  {{- /* preStop, then transfers, then a minute for background work and commits. */}}
  terminationGracePeriodSeconds: {{ add 5 (ternary $stopTimeout 30 $servesS3) 60 }}
  {{- with .values.nodeSelector }}
  nodeSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .values.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- if and $isNode .values.onePerMachine }}
  affinity:
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- $selector | nindent 14 }}
  {{- else if ne .component "serve" }}
  topologySpreadConstraints:
    {{- range list "kubernetes.io/hostname" ($root.Values.zoneKey | default "topology.kubernetes.io/zone") }}
    - topologyKey: {{ . }}
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels: {{- $selector | nindent 10 }}
    {{- end }}
  {{- end }}
  initContainers:
    - name: prepare
      command: [sh, /etc/holdfast/chart/prepare.sh, once]
      {{- include "holdfast.prepare" . | nindent 6 }}
  containers:
    - name: holdfast
      args: [{{ ternary "storage-node" .component $isNode }}]
      {{- include "holdfast.container" . | nindent 6 }}
      env:
        - {name: HOLDFAST_CONFIG, value: /run/holdfast/holdfast.toml}
        {{- /* The image's variables would override the file. */}}
        - {name: HOLDFAST_DATA, value: ""}
        - {name: HOLDFAST_LISTEN, value: ""}
        - {name: HOLDFAST_ADMIN_LISTEN, value: ""}
        {{- if $isNode }}
        - {name: HOLDFAST_REPLACE_EMPTY_DRIVES, value: "true"}
        {{- else }}
        {{- include "holdfast.rootKeyEnv" $root | nindent 8 }}
        - name: HOLDFAST_MASTER_KEYS
          valueFrom: {secretKeyRef: {name: {{ include "holdfast.keysSecret" $root | quote }}, key: master-keys}}
        {{- include "holdfast.databaseEnv" $root | indent 8 }}
        {{- with ($root.Values.alerts).existingSecret }}
        - name: HOLDFAST_ALERTS_WEBHOOK
          valueFrom: {secretKeyRef: {name: {{ quote . }}, key: webhook}}
        {{- end }}
        {{- end }}
        {{- if eq .component "gateway" }}
        {{- /* Gateways ask each other for traces, and the host name of a Deployment's pod does not resolve. */}}
        - name: HOLDFAST_ADVERTISE_HOST
          valueFrom: {fieldRef: {fieldPath: status.podIP}}
        {{- end }}
        {{- range $name, $value := $root.Values.env }}
        - name: {{ quote $name }}
          value: {{ ternary $value (toJson $value) (kindIs "string" $value) | replace "$" "$$" | quote }}
        {{- end }}
      ports:
        {{- if $servesS3 }}
        - {name: s3, containerPort: 9000}
        {{- end }}
        {{- if $isNode }}
        - {name: drives, containerPort: 9100}
        {{- else }}
        - {name: admin, containerPort: 9001}
        {{- end }}
      {{- /* No probe uses /readyz. It fails on all pods at once while the database or the drives are offline. */}}
      {{- $check := dict "path" "/healthz" "port" "admin" "scheme" (include "holdfast.adminScheme" (list $root .component) | upper) }}
      {{- if $isNode }}
      {{- $check = dict "path" "/health" "port" "drives" "scheme" (ternary "HTTP" "HTTPS" (eq (include "holdfast.peersType" $root) "secret")) }}
      {{- end }}
      {{- /* A start may migrate the schema or rebuild the metadata from the drives. */}}
      startupProbe: {httpGet: {{ toJson $check }}, periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 1800}
      {{- $ready := merge (dict "path" (print $check.path (get (dict "gateway" "?balancer" "node" "?whole") .component))) $check }}
      readinessProbe: {httpGet: {{ toJson $ready }}, periodSeconds: 5, timeoutSeconds: 5, failureThreshold: 2}
      livenessProbe: {httpGet: {{ toJson $check }}, periodSeconds: 10, timeoutSeconds: 10, failureThreshold: 6}
      {{- if $servesS3 }}
      lifecycle:
        {{- /* New connections still arrive until every machine has removed the pod from the Service. */}}
        preStop: {exec: {command: [sleep, "5"]}}
      {{- end }}
      resources: {{- toYaml .values.resources | nindent 8 }}
      volumeMounts:
        - {name: run, mountPath: /run/holdfast, readOnly: true}
        - {name: tmp, mountPath: /tmp}
        - {name: data, mountPath: /data}
        {{- if $isNode }}
        {{- range until (int .values.drives) }}
        - {name: drive-{{ add1 . }}, mountPath: /drives/{{ add1 . }}}
        {{- end }}
        {{- end }}
        {{- if $hasToken }}
        - {name: metrics, mountPath: /etc/holdfast/metrics, readOnly: true}
        {{- end }}
        {{- if $secretFiles }}
        - {name: secret-files, mountPath: /etc/holdfast/secrets, readOnly: true}
        {{- end }}
        {{- if $tls }}
        - {name: tls, mountPath: /etc/holdfast/tls, readOnly: true}
        {{- end }}
        {{- if $databaseCa }}
        - {name: database, mountPath: /etc/holdfast/database, readOnly: true}
        {{- end }}
    {{- if ne .component "serve" }}
    - name: credentials
      command: [sh, /etc/holdfast/chart/prepare.sh, watch]
      {{- include "holdfast.prepare" . | nindent 6 }}
    {{- end }}
  volumes:
    - {name: chart, configMap: {name: {{ include "holdfast.name" $root }}}}
    - {name: run, emptyDir: {medium: Memory}}
    - {name: prepare-tmp, emptyDir: {medium: Memory}}
    - {name: tmp, emptyDir: {}}
    {{- if ne .component "serve" }}
    - {name: data, emptyDir: {}}
    - {name: peers, secret: {secretName: {{ include "holdfast.peersSecret" $root | quote }}}}
    {{- end }}
    {{- if $hasToken }}
    - name: metrics
      secret: {secretName: {{ include "holdfast.keysSecret" $root | quote }}, items: [{key: metrics-token, path: token}]}
    {{- end }}
    {{- if $secretFiles }}
    - {name: secret-files, secret: {secretName: {{ quote $secretFiles }}}}
    {{- end }}
    {{- if $tls }}
    - {name: tls, secret: {secretName: {{ quote $tls }}}}
    {{- end }}
    {{- with .values.existingClaim }}
    - {name: data, persistentVolumeClaim: {claimName: {{ quote . }}}}
    {{- end }}
    {{- if $databaseCa }}
    - name: database
      secret: {secretName: {{ quote $databaseCa }}, items: [{key: ca.crt, path: ca.crt}]}
    {{- end }}
{{- end -}}

{{/* A volume claim template. Takes (list NAME VALUES). */}}
{{- define "holdfast.claim" -}}
- metadata:
    name: {{ first . }}
  spec:
    accessModes: [ReadWriteOnce]
    {{- with (last .).storageClass }}
    storageClassName: {{ quote . }}
    {{- end }}
    resources:
      requests: {storage: {{ (last .).size }}}
{{- end -}}

{{/* The values of an earlier chart lack `helpers`, and --reuse-values adds no defaults. */}}
{{- define "holdfast.helperResources" -}}
{{- (.Values.helpers).resources | default (dict "requests" (dict "cpu" "5m" "memory" "32Mi")) | toJson -}}
{{- end -}}
