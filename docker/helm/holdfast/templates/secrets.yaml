{{- /*
Generated Secrets are hooks, rendered only while they don't exist. They are then no part of the release, so that no
upgrade, rollback or uninstall can change or delete them.
*/ -}}
{{- $generatesKeys := not .Values.keys.existingSecret -}}
{{- $generatesPeers := and (eq .Values.mode "cluster") (not .Values.peers.existingSecret) -}}
{{- $generatesPasswords := and (include "holdfast.servers" .) (not (.Values.database.patroni).existingSecret) -}}
{{- /* Connected to a cluster, even an empty list has its kind. */ -}}
{{- if and (or $generatesKeys $generatesPeers $generatesPasswords) (not (lookup "v1" "Secret" .Release.Namespace "")) -}}
  {{- fail "Helm is not connected to a cluster (helm template, Argo CD, --dry-run=client), so each run would generate new keys. Set keys.existingSecret, and for a cluster peers.existingSecret and database.patroni.existingSecret, or use --dry-run=server" -}}
{{- end -}}
{{- $keys := include "holdfast.keysSecret" . -}}
{{- if and $generatesKeys (not (lookup "v1" "Secret" .Release.Namespace $keys)) }}
{{- $claim := include "holdfast.storeClaim" . }}
{{- if and (not .Release.IsUpgrade) $claim }}
  {{- fail (printf "the volume claim %s exists, but the Secret %s does not, and new master keys could not decrypt its store: restore the Secret from your backup, set keys.existingSecret, or delete the old claims" $claim $keys) }}
{{- end }}
{{- if .Release.IsUpgrade }}
  {{- fail (printf "the Secret %s is missing, and new master keys could not decrypt this store: restore it from your backup, or set keys.existingSecret" $keys) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "holdfast.metadata" (list . "-keys" "keys") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install
stringData:
  access-key: {{ randAlphaNum 20 | upper | quote }}
  secret-key: {{ randAlphaNum 40 | quote }}
  master-keys: {{ randBytes 32 | quote }}
  metrics-token: {{ randAlphaNum 40 | quote }}
{{- end }}
{{- if and $generatesPeers (not (lookup "v1" "Secret" .Release.Namespace (include "holdfast.peersSecret" .))) }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "holdfast.metadata" (list . "-peers" "peers") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
stringData:
  {{- if eq (include "holdfast.peersType" .) "secret" }}
  secret: |
    cluster-secret {{ randBytes 32 | sha256sum }}
  {{- else }}
  {{- /* Helm can't write the authority's certificate, which needs a URI name. prepare.sh derives it from this key. */}}
  root-key.pem: {{ genPrivateKey "ecdsa" | quote }}
  {{- end }}
{{- end }}
{{- $serverTls := include "holdfast.serverTlsSecret" . }}
{{- if and $serverTls (include "holdfast.hasServerTls" .) (not (lookup "v1" "Secret" .Release.Namespace $serverTls)) }}
{{- if lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-db-settings" (include "holdfast.name" .)) }}
  {{- fail (printf "the Secret %s is missing, and the running servers would not match a new certificate: restore it, or run `helm uninstall` and install again, which keeps the data" $serverTls) }}
{{- end }}
{{- /* The authority's key is discarded, so it vouches only for these servers. Nothing could renew them, so both last a century. */}}
{{- $authority := genCAWithKey "Holdfast database authority" 36500 (genPrivateKey "ecdsa") }}
{{- $pair := genSignedCertWithKey "Holdfast database" nil (include "holdfast.servers" . | splitList " " | toJson | fromJsonArray) 36500 $authority (genPrivateKey "ecdsa") }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "holdfast.metadata" (list . "-db-tls" "database") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
stringData:
  ca.crt: {{ quote $authority.Cert }}
  tls.crt: {{ quote $pair.Cert }}
  tls.key: {{ quote $pair.Key }}
{{- end }}
{{- if and $generatesPasswords (not (lookup "v1" "Secret" .Release.Namespace (include "holdfast.passwordsSecret" .))) }}
{{- with include "holdfast.serverClaim" . }}
  {{- fail (printf "the volume claim %s exists, but the Secret %s does not, and new passwords would not open its database: restore the Secret from your backup, or set database.patroni.existingSecret" . (include "holdfast.passwordsSecret" $)) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "holdfast.metadata" (list . "-db-passwords" "database") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
stringData:
  {{- range list "holdfast" "superuser" "replication" "patroni" }}
  {{ . }}: {{ randAlphaNum 32 | quote }}
  {{- end }}
{{- end }}
