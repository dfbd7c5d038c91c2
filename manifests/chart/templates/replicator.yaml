{{- $hasStandby := include "isthmus.hasStandby" . }}
{{- $ha := .Values.ha -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-replicator-config") | nindent 2 }}
data:
  {{- include "isthmus.replicatorFiles" . | nindent 2 }}
---
# The replicator writes the CAs of joined sites here. A reinstalled site needs them to trust its peers.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-peers") | nindent 2 }}
  annotations: {{ include "isthmus.keep" . }}
{{- if not .Values.externalStore }}
---
# Commands in the replicator's pod sign their S3 requests with this access key.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-s3-login") | nindent 2 }}
data:
  endpoint: "{{ ternary "https" "http" .Values.s3.tls.enabled }}://isthmus-s3.{{ .Release.Namespace }}.svc:9000"
  access_key: admin
{{- end }}
{{- with .Values.join.token }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "isthmus.metadata" (list $ "isthmus-join") | nindent 2 }}
data: {token: {{ trim . | b64enc | quote }}}
{{- end }}
---
apiVersion: apps/v1
kind: {{ ternary "Deployment" "StatefulSet" $ha.enabled }}
metadata:
  name: isthmus-replicator
  namespace: {{ quote .Release.Namespace }}
  labels: {{ include "isthmus.pods" "replicator" }}
spec:
  {{- if $ha.enabled }}
  replicas: {{ int $ha.replicas }}
  {{- else }}
  replicas: {{ if $hasStandby }}2{{ else }}1{{ end }}
  serviceName: isthmus-peers
  {{- /*
  Only Parallel replaces a pod that is not Ready. The field is immutable, so it is the default only if the StatefulSet is known to
  be new. The list of all StatefulSets is an empty map if Helm cannot see the cluster, as under Argo CD.
  */}}
  {{- $installed := ((include "isthmus.installed" (list . "apps/v1" "StatefulSet" "isthmus-replicator") | fromJson).spec).podManagementPolicy }}
  {{- if and .Values.replicator.replaceUnready (eq (toString $installed) "OrderedReady") }}
    {{- fail (printf "replicator.replaceUnready needs a new StatefulSet. This keeps its pods and volumes: kubectl -n %s delete statefulset isthmus-replicator --cascade=orphan" .Release.Namespace) }}
  {{- end }}
  {{- $isNew := and (not $installed) .Release.IsInstall (include "isthmus.installed" (list . "apps/v1" "StatefulSet" "") | fromJson) }}
  {{- if or .Values.replicator.replaceUnready $isNew (eq (toString $installed) "Parallel") }}
  podManagementPolicy: Parallel
  {{- end }}
  volumeClaimTemplates:
    {{- with .Values.replicator.journal }}
    {{- include "isthmus.claim" (list "journal" .size (.storageClass | default $.Values.drives.storageClass)) | nindent 4 }}
    {{- end }}
  {{- end }}
  selector: {matchLabels: {app.kubernetes.io/component: replicator}}
  template:
    {{- include "isthmus.podTemplate" (list . "replicator" .Values.replicator) | nindent 4 }}
      automountServiceAccountToken: true
      containers:
        - name: replicator
          {{- include "isthmus.container" . | nindent 10 }}
          args: [serve, --only, replicator, --config, /etc/isthmus/replicator.yaml]
          workingDir: /run/isthmus
          {{- $address := dict "name" "ISTHMUS_POD_IP" "valueFrom" (dict "fieldRef" (dict "fieldPath" "status.podIP")) }}
          {{- with prepend (.Values.replicator.extraEnv | default list) (and $hasStandby $address) | compact }}
          env: {{ toJson . }}
          {{- end }}
          ports:
            - {name: peers, containerPort: 8443}
            - {name: admin, containerPort: 9090}
          startupProbe: {httpGet: {path: /livez, port: admin}, periodSeconds: 1, failureThreshold: 3600}
          livenessProbe: {httpGet: {path: /livez, port: admin}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          readinessProbe: {httpGet: {path: /readyz, port: admin}, periodSeconds: 1, timeoutSeconds: 3, failureThreshold: 15}
          resources: {{ toJson .Values.replicator.resources }}
          volumeMounts:
            - {name: config, mountPath: /etc/isthmus, readOnly: true}
            - {name: tls, mountPath: /refs/secrets/{{ include "isthmus.replicatorSecret" . }}, readOnly: true}
            - {name: peer-ca, mountPath: /refs/secrets/peer-ca, readOnly: true}
            - {name: run, mountPath: /run/isthmus}
            - {name: scratch, mountPath: /tmp}
            {{- if $ha.enabled }}
            - {name: journal, mountPath: /etc/isthmus-journal, readOnly: true}
            {{- else }}
            - {name: journal, mountPath: /var/lib/isthmus}
            {{- end }}
            - {name: peers, mountPath: /refs/configmaps}
            - {name: join, mountPath: /refs/secrets/isthmus-join, readOnly: true}
            # The replicator copies the other Secrets that resources refer to here. The volume is in memory.
            - {name: run, mountPath: /refs/secrets, subPath: secrets}
            {{- if not .Values.externalStore }}
            - {name: s3-login, mountPath: /run/isthmus/s3-login, readOnly: true}
            {{- end }}
            {{- include "isthmus.items" .Values.replicator.extraVolumeMounts | indent 12 }}
      volumes:
        - {name: config, configMap: {name: isthmus-replicator-config}}
        - {name: tls, secret: {secretName: {{ include "isthmus.replicatorSecret" . | quote }}, defaultMode: 288}}
        - {name: peer-ca, secret: {secretName: peer-ca, defaultMode: 288, optional: true}}
        - {name: run, emptyDir: {medium: Memory, sizeLimit: 64Mi}}
        - {name: scratch, emptyDir: {sizeLimit: 64Mi}}
        - {name: peers, emptyDir: {sizeLimit: 8Mi}}
        - name: join
          secret: {secretName: {{ .Values.join.existingSecret | default "isthmus-join" | quote }}, defaultMode: 288, optional: true}
        {{- if $ha.cloudNativePG.enabled }}
        - name: journal
          projected:
            defaultMode: 288
            sources:
              - secret: {name: isthmus-journal-db-app, items: [{key: uri, path: uri}]}
              - secret: {name: isthmus-journal-db-ca, items: [{key: ca.crt, path: ca.crt}]}
        {{- else if $ha.enabled }}
        - {name: journal, secret: {secretName: {{ quote $ha.existingSecret }}, defaultMode: 288}}
        {{- end }}
        {{- if not .Values.externalStore }}
        - name: s3-login
          projected:
            defaultMode: 288
            sources:
              - configMap: {name: isthmus-s3-login}
              - secret:
                  name: {{ .Values.admin.existingSecret | default "isthmus-users" | quote }}
                  optional: true
                  items: [{key: {{ quote .Values.admin.existingSecretKey }}, path: secret_key}]
              {{- if .Values.s3.tls.enabled }}
              - secret:
                  name: {{ .Values.s3.tls.existingSecret | default "isthmus-s3-tls" | quote }}
                  optional: true
                  items: [{key: ca.crt, path: ca.crt}]
              {{- end }}
        {{- end }}
        {{- include "isthmus.items" .Values.replicator.extraVolumes | indent 8 }}
