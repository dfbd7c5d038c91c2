{{- /* The store's pods must stay Ready on a standby, so this Service selects relays whose readiness is the health URL. */}}
{{- if (.Values.activeService).enabled }}
{{- $service := .Values.activeService.service | default dict }}
{{- $relays := include "isthmus.pods" "relay" -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-s3-active") | nindent 2 }}
  {{- with $service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $service.type | default "LoadBalancer" }}
  selector: {{ $relays }}
  ports:
    - name: s3
      port: 9000
      targetPort: s3
      appProtocol: {{ ternary "https" "http" .Values.s3.tls.enabled }}
      {{- with $service.nodePort }}
      nodePort: {{ int . }}
      {{- end }}
---
# The relays of a standby are never Ready. OnDelete and the annotation keep Helm and Argo CD from waiting for them.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-relay") | nindent 2 }}
  annotations: {argocd.argoproj.io/ignore-healthcheck: "true"}
spec:
  serviceName: isthmus-s3-active
  replicas: 2
  podManagementPolicy: Parallel
  updateStrategy: {type: OnDelete}
  selector: {matchLabels: {{ $relays }}}
  template:
    metadata:
      labels: {{ $relays }}
    spec:
      automountServiceAccountToken: false
      {{- include "isthmus.pod" (list . .Values.replicator) | nindent 6 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {{ $relays }}}
      containers:
        - name: relay
          {{- include "isthmus.container" . | nindent 10 }}
          args: [tools, relay, --listen, "[::]:9000", --to, "isthmus-s3:9000"]
          ports: [{name: s3, containerPort: 9000}]
          readinessProbe:
            httpGet:
              path: /_isthmus/health/{{ .Values.activeService.check | default "write" }}
              port: s3
              scheme: {{ ternary "HTTPS" "HTTP" .Values.s3.tls.enabled }}
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 2
          resources: {requests: {cpu: 50m, memory: 32Mi}, limits: {memory: 512Mi}}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-relay") | nindent 2 }}
spec:
  podSelector: {matchLabels: {{ $relays }}}
  policyTypes: [Ingress, Egress]
  ingress:
    {{- include "isthmus.s3Clients" .Values | nindent 4 }}
    - from: [{podSelector: {matchLabels: {{ include "isthmus.pods" "drill" }}}}]
      ports: [{port: 9000}]
  egress:
    - to: [{podSelector: {matchLabels: {{ include "isthmus.pods" "store" }}}}]
      ports: [{port: 9000}]
{{- end }}
{{- end }}
