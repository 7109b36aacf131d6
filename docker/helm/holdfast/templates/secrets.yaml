{{- /*
Generated Secrets are hooks, rendered only while they don't exist. They are then no part of the release, so that no
upgrade, rollback or uninstall can change or delete them.
*/ -}}
{{- $generatesKeys := not .Values.keys.existingSecret -}}
{{- $generatesPeers := and (eq .Values.mode "cluster") (eq .Values.peers.type "secret") (not .Values.peers.existingSecret) -}}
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
  secret: |
    cluster-secret {{ randBytes 32 | sha256sum }}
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
