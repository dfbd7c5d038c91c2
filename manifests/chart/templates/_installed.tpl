{{/* An installed object as JSON, which is empty under `helm template`. Takes (list $ APIVERSION KIND NAME). */}}
{{- define "isthmus.installed" -}}
{{ lookup (index . 1) (index . 2) (first .).Release.Namespace (last .) | toJson }}
{{- end }}
