{{- if include "isthmus.hasConsole" . }}
{{- $service := .Values.console.service }}
{{- $ingress := .Values.console.ingress }}
apiVersion: v1
kind: Service
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-console") | nindent 2 }}
  {{- with $service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $service.type }}
  selector: {{ include "isthmus.pods" "store" }}
  ports:
    - name: console
      port: 9080
      targetPort: console
      appProtocol: {{ ternary "https" "http" .Values.s3.tls.enabled }}
      {{- with $service.nodePort }}
      nodePort: {{ int . }}
      {{- end }}
{{- if $ingress.enabled }}
---
{{ include "isthmus.ingress" (list . "console" $ingress (list $ingress.host)) }}
{{- end }}
{{- end }}
