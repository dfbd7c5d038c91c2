{{- /* By default, ingress-nginx limits request bodies to 1 MiB and buffers them on disk. */}}
{{- define "isthmus.ingressAnnotations" -}}
nginx.ingress.kubernetes.io/backend-protocol: {{ ternary "HTTPS" "HTTP" .Values.s3.tls.enabled }}
nginx.ingress.kubernetes.io/proxy-body-size: "0"
nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
{{- end }}

{{- /* The Ingress for the Service isthmus-NAME. Takes (list $ NAME VALUES HOSTS). */}}
{{- define "isthmus.ingress" -}}
{{- $name := index . 1 }}
{{- $ingress := index . 2 }}
{{- $hosts := last . -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "isthmus.metadata" (list (first .) (print "isthmus-" $name)) | nindent 2 }}
  annotations: {{ mergeOverwrite (include "isthmus.ingressAnnotations" (first .) | fromYaml) ($ingress.annotations | default dict) | toJson }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecret }}
  tls: [{secretName: {{ quote . }}, hosts: {{ toJson $hosts }}}]
  {{- end }}
  rules:
    {{- range $hosts }}
    - host: {{ quote . }}
      http:
        paths:
          - {path: /, pathType: Prefix, backend: {service: {name: isthmus-{{ $name }}, port: {name: {{ $name }}}}}}
    {{- end }}
{{- end }}

{{- if .Values.ingress.enabled }}
{{ include "isthmus.ingress" (list . "s3" .Values.ingress .Values.ingress.hosts) }}
{{- end }}
