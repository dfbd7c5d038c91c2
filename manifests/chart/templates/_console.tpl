{{/* Not empty if the console is enabled. `helm upgrade --reuse-values` from an earlier chart has no console values. */}}
{{- define "isthmus.hasConsole" -}}
{{ if (.Values.console).enabled }}true{{ end }}
{{- end }}

{{/* The address at which browsers reach the console, if it is known. */}}
{{- define "isthmus.consoleUrl" -}}
{{ with .Values.console }}{{ if .url }}{{ .url }}{{ else if .ingress.enabled }}https://{{ .ingress.host }}{{ end }}{{ end }}
{{- end }}

{{/* The entry of store.config.web_identities that console.oidc names, as JSON. */}}
{{- define "isthmus.consoleIdentity" -}}
{{- $found := dict }}
{{- range (.Values.store.config).web_identities }}
{{- if eq (toString .name) $.Values.console.oidc.webIdentity }}
{{- $found = . }}
{{- end }}
{{- end }}
{{- toJson $found }}
{{- end }}

{{/* The `store.console` section of the configuration. */}}
{{- define "isthmus.consoleConfig" -}}
{{- $console := .Values.console }}
{{- $s3 := printf "%s://isthmus-s3.%s.svc:9000" (ternary "https" "http" .Values.s3.tls.enabled) .Release.Namespace }}
{{- range .Values.ingress.hosts | default list | reverse }}
{{- if and $.Values.ingress.enabled (not (hasPrefix "*" .)) }}
{{- $s3 = printf "https://%s" . }}
{{- end }}
{{- end -}}
listen: "[::]:9080"
session_key_file: /etc/isthmus-console/sessionKey
s3_url: {{ $console.s3Url | default $s3 | quote }}
{{- with include "isthmus.consoleUrl" . }}
url: {{ quote . }}
{{- end }}
{{- with $console.sessionSeconds }}
session_seconds: {{ int . }}
{{- end }}
{{- if $console.oidc.webIdentity }}
oidc:
  web_identity: {{ quote $console.oidc.webIdentity }}
  client_id: {{ quote $console.oidc.clientId }}
  {{- if $console.oidc.existingSecret }}
  client_secret_file: /etc/isthmus-console/clientSecret
  {{- end }}
  {{- if $console.oidc.caConfigMap }}
  ca_file: /etc/isthmus-oidc-ca/ca.crt
  {{- end }}
  {{- with $console.oidc.scopes }}
  scopes: {{ toJson . }}
  {{- end }}
{{- end }}
{{- end }}
