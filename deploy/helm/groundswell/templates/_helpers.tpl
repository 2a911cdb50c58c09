{{/* A Service's name starts with a letter and has no dots; a release's need not. */}}
{{- define "groundswell.name" -}}
swell-{{ .Release.Name | replace "." "-" }}
{{- end }}

{{- define "groundswell.labels" -}}
app.kubernetes.io/name: groundswell
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "groundswell.nodeLabels" -}}
{{- $labels := list }}
{{- range $key, $value := .Values.labels }}
{{- $labels = append $labels (printf "%s=%s" $key $value) }}
{{- end }}
{{- join "," $labels }}
{{- end }}
