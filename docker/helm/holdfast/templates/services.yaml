{{- /* Takes (list $ NAME-SUFFIX COMPONENT PORT-NAME PORT). */ -}}
{{- define "holdfast.frontService" -}}
{{- $root := first . -}}
apiVersion: v1
kind: Service
metadata: {{- include "holdfast.metadata" (slice . 0 3) | nindent 2 }}
spec:
  selector: {{- include "holdfast.selector" (list $root (include "holdfast.front" $root)) | nindent 4 }}
  ports:
    - name: {{ index . 3 }}
      port: {{ last . }}
      targetPort: {{ index . 3 }}
      {{- if ($root.Values.tls).existingSecret }}
      appProtocol: https
      {{- end }}
{{- end -}}

{{- /* Takes (list $ NAME-SUFFIX VALUES PATH SERVICE-SUFFIX PORT-NAME). */ -}}
{{- define "holdfast.ingress" -}}
{{- $root := first . -}}
{{- $values := index . 2 -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "holdfast.metadata" (list $root (index . 1) (last .)) | nindent 2 }}
  {{- with $values.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $values.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $values.tlsSecret }}
  tls: [{secretName: {{ quote . }}, hosts: {{ toJson $values.hosts }}}]
  {{- end }}
  rules:
    {{- range $values.hosts }}
    - host: {{ quote . }}
      http:
        paths:
          - path: {{ index $ 3 }}
            pathType: Prefix
            backend: {service: {name: {{ include "holdfast.name" $root }}{{ index $ 4 }}, port: {name: {{ last $ }}}}}
    {{- end }}
{{- end -}}

{{- $service := .Values.service -}}
{{- $chosen := dict "spec" (dict "type" $service.type) -}}
{{- with $service.annotations }}{{ $_ := set $chosen "metadata" (dict "annotations" .) }}{{ end -}}
{{- include "holdfast.overridden" (list (include "holdfast.frontService" (list . "" "s3" "s3" $service.port)) $chosen $service.override) }}
---
{{ include "holdfast.overridden" (list (include "holdfast.frontService" (list . "-admin" (include "holdfast.front" .) "admin" 9001)) (.Values.adminService).override) }}
{{- if eq .Values.mode "cluster" }}
---
apiVersion: v1
kind: Service
metadata: {{- include "holdfast.metadata" (list . "-workers" "worker") | nindent 2 }}
spec:
  clusterIP: None
  selector: {{- include "holdfast.selector" (list . "worker") | nindent 4 }}
  ports: [{name: admin, port: 9001, targetPort: admin}]
---
apiVersion: v1
kind: Service
metadata: {{- include "holdfast.metadata" (list . "-nodes" "node") | nindent 2 }}
spec:
  clusterIP: None
  {{- /* Gateways and workers check the nodes themselves, and a cached NXDOMAIN would delay a node's return. */}}
  publishNotReadyAddresses: true
  selector: {{- include "holdfast.selector" (list . "node") | nindent 4 }}
  ports: [{name: drives, port: 9100, targetPort: drives}]
{{- end }}
{{- if .Values.ingress.enabled }}
---
{{ include "holdfast.ingress" (list . "" .Values.ingress "/" "" "s3") }}
{{- end }}
{{- if (.Values.consoleIngress).enabled }}
---
{{ include "holdfast.ingress" (list . "-console" .Values.consoleIngress "/console" "-admin" "admin") }}
{{- end }}
