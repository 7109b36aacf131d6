{{- if eq .Values.mode "serve" }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "holdfast.metadata" (list . "" "serve") | nindent 2 }}
spec:
  replicas: 1
  serviceName: {{ include "holdfast.name" . }}-admin
  selector:
    matchLabels: {{- include "holdfast.selector" (list . "serve") | nindent 6 }}
  template: {{- include "holdfast.pod" (dict "root" . "component" "serve" "values" .Values.serve) | nindent 4 }}
  {{- if not .Values.serve.existingClaim }}
  volumeClaimTemplates: {{- include "holdfast.claim" (list "data" .Values.serve) | nindent 4 }}
  {{- end }}
{{- end }}
