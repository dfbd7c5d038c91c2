{{- $drills := .Values.drills | default dict }}
{{- if ne (empty $drills.schedule) (empty $drills.args) }}
  {{- fail "set both drills.schedule and drills.args, which begin with the peer" }}
{{- end }}
{{- if $drills.schedule }}
{{- if (.Values.store.config).disable_admin_api }}
  {{- fail "drills.schedule needs the admin API: remove store.config.disable_admin_api" }}
{{- end }}
{{- $hasCa := or .Values.s3.tls.enabled $drills.caConfigMap -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-drill") | nindent 2 }}
spec:
  schedule: {{ quote $drills.schedule }}
  concurrencyPolicy: Forbid
  # A drill that was missed must not start when the cluster returns from an outage.
  startingDeadlineSeconds: 300
  jobTemplate:
    spec:
      backoffLimit: 0
      activeDeadlineSeconds: 3900
      template:
        metadata:
          # A service mesh's sidecar would keep the Job from completing.
          labels: {app.kubernetes.io/name: isthmus, app.kubernetes.io/component: drill, sidecar.istio.io/inject: "false"}
          annotations: {linkerd.io/inject: disabled}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          {{- include "isthmus.pod" (list . .Values.replicator) | nindent 10 }}
          containers:
            - name: drill
              {{- include "isthmus.container" . | nindent 14 }}
              args: {{ concat (list "failover" "drill" "run") $drills.args | toJson }}
              terminationMessagePolicy: FallbackToLogsOnError
              resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 256Mi}}
              env:
                - name: ISTHMUS_SITE
                  value: {{ ternary "https" "http" .Values.s3.tls.enabled }}://isthmus-s3.{{ .Release.Namespace }}.svc:9000
                - {name: ISTHMUS_ACCESS_KEY, value: admin}
                - name: ISTHMUS_SECRET_KEY
                  valueFrom:
                    secretKeyRef:
                      name: {{ .Values.admin.existingSecret | default "isthmus-users" | quote }}
                      key: {{ quote .Values.admin.existingSecretKey }}
                {{- if $hasCa }}
                - {name: AWS_CA_BUNDLE, value: /etc/isthmus-ca/ca.crt}
              volumeMounts: [{name: ca, mountPath: /etc/isthmus-ca, readOnly: true}]
          volumes:
            - name: ca
              {{- if $drills.caConfigMap }}
              configMap: {name: {{ quote $drills.caConfigMap }}}
              {{- else }}
              secret:
                secretName: {{ .Values.s3.tls.existingSecret | default "isthmus-s3-tls" | quote }}
                items: [{key: ca.crt, path: ca.crt}]
              {{- end }}
                {{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-drill") | nindent 2 }}
spec:
  podSelector: {matchLabels: {{ include "isthmus.pods" "drill" }}}
  policyTypes: [Ingress, Egress]
  egress:
    - ports: [{port: 9000}, {port: 443}, {port: 80}]
    {{- include "isthmus.items" .Values.networkPolicy.replicatorExtraEgress | indent 4 }}
{{- end }}
{{- end }}
