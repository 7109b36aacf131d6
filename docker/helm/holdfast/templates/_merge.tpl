{{/*
Merges the second of two maps into the first. Null removes a key. Containers, variables, volumes, mounts and ports are
merged by name, and other lists are replaced.
*/}}
{{- define "holdfast.merge" -}}
{{- $base := first . -}}
{{- $ids := dict "containers" "name" "initContainers" "name" "env" "name" "volumes" "name" "ports" "name" "volumeMounts" "mountPath" -}}
{{- range $key, $new := deepCopy (last . | default dict) -}}
  {{- $old := get $base $key -}}
  {{- if kindIs "invalid" $new -}}
    {{- $_ := unset $base $key -}}
  {{- else if and (kindIs "map" $old) (kindIs "map" $new) -}}
    {{- include "holdfast.merge" (list $old $new) -}}
  {{- else if and (hasKey $ids $key) (kindIs "slice" $new) -}}
    {{- $id := get $ids $key -}}
    {{- $items := $old | default list -}}
    {{- range $item := $new -}}
      {{- /* A change to a container is no new container in the pods that lack it. */ -}}
      {{- $isNew := or (not (hasSuffix "ontainers" $key)) (hasKey $item "image") -}}
      {{- range $items -}}
        {{- if eq (get . $id) (get $item $id) -}}
          {{- include "holdfast.merge" (list . $item) -}}
          {{- $isNew = false -}}
        {{- end -}}
      {{- end -}}
      {{- if $isNew }}{{ $items = append $items $item }}{{ end -}}
    {{- end -}}
    {{- $_ := set $base $key $items -}}
  {{- else -}}
    {{- $_ := set $base $key $new -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes (list YAML OVERRIDE...), and gives the merged YAML. */}}
{{- define "holdfast.overridden" -}}
{{- $object := fromYaml (first .) -}}
{{- with $object.Error }}{{ fail . }}{{ end -}}
{{- range rest . }}{{ include "holdfast.merge" (list $object .) }}{{ end -}}
{{- toYaml $object -}}
{{- end -}}
