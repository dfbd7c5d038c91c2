{{- /* manifests/components/nodes explains the fields for several nodes. */}}
{{- if not .Values.externalStore }}
{{- $hasConsole := include "isthmus.hasConsole" . }}
{{- $hasNodes := not (empty (include "isthmus.hasNodes" .)) -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-store-config") | nindent 2 }}
data:
  {{- include "isthmus.storeFiles" . | nindent 2 }}
{{- range include "isthmus.statefulSets" . | fromJsonArray }}
{{- $pool := .pool }}
{{- $own := include "isthmus.storeValues" (list $ $pool) | fromJson }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{ include "isthmus.poolLabels" $pool }}
spec:
  serviceName: {{ ternary "isthmus-nodes" "isthmus-store" $hasNodes }}
  replicas: {{ $pool.nodes | default 1 | int }}
  podManagementPolicy: Parallel
  {{- if eq .name "isthmus-store" }}
  {{- /* This immutable selector also matches other pools, but a StatefulSet manages only the pods that it owns. */}}
  selector: {matchLabels: {app.kubernetes.io/component: store}}
  {{- else }}
  selector: {{ include "isthmus.poolSelector" (list $ $pool) }}
  {{- end }}
  template:
    {{- include "isthmus.podTemplate" (list $ "store" $own) | nindent 4 }}
      automountServiceAccountToken: {{ not (empty (include "isthmus.hasWebIdentity" $)) }}
      containers:
        - name: store
          {{- include "isthmus.container" $ | nindent 10 }}
          args: [serve, --only, store, --config, /etc/isthmus/store.yaml, --create-drive-directories, --wait-for-replicator]
          {{- $zone := dict "name" "ISTHMUS_ZONE" "valueFrom" (dict "fieldRef" (dict "fieldPath" "metadata.labels['topology.kubernetes.io/zone']")) }}
          {{- with prepend ($.Values.store.extraEnv | default list) (and $hasNodes $zone) | compact }}
          env: {{ toJson . }}
          {{- end }}
          ports:
            - {name: s3, containerPort: 9000}
            - {name: api, containerPort: 9001}
            - {name: admin, containerPort: 9090}
            {{- if $hasNodes }}
            - {name: nodes, containerPort: 9002}
            {{- end }}
            {{- if $hasConsole }}
            - {name: console, containerPort: 9080}
            {{- end }}
          livenessProbe: {httpGet: {path: /livez, port: admin}, initialDelaySeconds: 600, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          {{- if $hasNodes }}
          readinessProbe: {httpGet: {path: /readyz, port: admin}, initialDelaySeconds: 10, periodSeconds: 1, timeoutSeconds: 3, failureThreshold: 5}
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          workingDir: /etc/isthmus
          {{- else }}
          readinessProbe: {httpGet: {path: /readyz, port: admin}, periodSeconds: 1, timeoutSeconds: 3, failureThreshold: 15}
          {{- end }}
          resources: {{ toJson $own.resources }}
          volumeMounts:
            - {name: config, mountPath: /etc/isthmus, readOnly: true}
            - {name: tls, mountPath: /etc/isthmus-tls, readOnly: true}
            {{- if $.Values.s3.tls.enabled }}
            - {name: s3-tls, mountPath: /etc/isthmus-s3-tls, readOnly: true}
            {{- end }}
            - {name: users, mountPath: /etc/isthmus-users, readOnly: true}
            - {name: scratch, mountPath: /tmp}
            {{- if ($.Values.index).size }}
            - {name: index, mountPath: /index}
            {{- end }}
            {{- range until (int ($pool.drives).count) }}
            - {name: drive-{{ . }}, mountPath: /drives/{{ . }}}
            {{- end }}
            {{- range $attached := .attached }}
            {{- range until (int .drives.count) }}
            - {name: pool-{{ $attached.id }}-drive-{{ . }}, mountPath: /pools/{{ $attached.id }}/{{ . }}}
            {{- end }}
            {{- end }}
            {{- if $.Values.users }}
            - {name: user-keys, mountPath: /etc/isthmus-user-keys, readOnly: true}
            {{- end }}
            {{- if $hasConsole }}
            - {name: console, mountPath: /etc/isthmus-console, readOnly: true}
            {{- if $.Values.console.oidc.caConfigMap }}
            - {name: oidc-ca, mountPath: /etc/isthmus-oidc-ca, readOnly: true}
            {{- end }}
            {{- end }}
            {{- include "isthmus.items" $.Values.store.extraVolumeMounts | indent 12 }}
      volumes:
        - name: config
          configMap:
            name: isthmus-store-config
            {{- if ne .file "store.yaml" }}
            items: [{key: {{ .file }}, path: store.yaml}]
            {{- end }}
        - name: tls
          secret: {secretName: {{ $.Values.tls.storeExistingSecret | default "isthmus-store-tls" | quote }}, defaultMode: 288}
        {{- if $.Values.s3.tls.enabled }}
        - name: s3-tls
          secret: {secretName: {{ $.Values.s3.tls.existingSecret | default "isthmus-s3-tls" | quote }}, defaultMode: 288}
        {{- end }}
        - name: users
          secret: {secretName: {{ $.Values.admin.existingSecret | default "isthmus-users" | quote }}, defaultMode: 288}
        - {name: scratch, emptyDir: {sizeLimit: 64Mi}}
        {{- with $.Values.users }}
        - name: user-keys
          projected:
            defaultMode: 288
            sources:
              {{- range . }}
              - secret:
                  name: {{ .existingSecret | default (printf "isthmus-user-%s" .name) | quote }}
                  items: [{key: {{ .existingSecretKey | default "secretAccessKey" | quote }}, path: {{ quote .name }}}]
              {{- end }}
        {{- end }}
        {{- if $hasConsole }}
        - name: console
          projected:
            defaultMode: 288
            sources:
              - secret:
                  name: {{ $.Values.console.existingSecret | default "isthmus-console" | quote }}
                  items: [{key: sessionKey, path: sessionKey}]
              {{- with $.Values.console.oidc.existingSecret }}
              - secret:
                  name: {{ quote . }}
                  items: [{key: clientSecret, path: clientSecret}]
              {{- end }}
        {{- with $.Values.console.oidc.caConfigMap }}
        - {name: oidc-ca, configMap: {name: {{ quote . }}}}
        {{- end }}
        {{- end }}
        {{- range $attached := .attached }}
        {{- range until (int .drives.count) }}
        - {name: pool-{{ $attached.id }}-drive-{{ . }}, persistentVolumeClaim: {claimName: drive-{{ . }}-{{ $attached.name }}}}
        {{- end }}
        {{- end }}
        {{- include "isthmus.items" $.Values.store.extraVolumes | indent 8 }}
  {{- if or $pool ($.Values.index).size }}
  volumeClaimTemplates:
    {{- range until (int ($pool.drives).count) }}
    {{- $annotations := ternary (dict "replication.isthmus.dev/nodes" (toString $pool.nodes)) dict (and $hasNodes (eq . 0)) }}
    {{- include "isthmus.claim" (list (printf "drive-%d" .) $pool.drives.size $pool.drives.storageClass $annotations) | nindent 4 }}
    {{- end }}
    {{- with ($.Values.index).size }}
    {{- include "isthmus.claim" (list "index" . $.Values.index.storageClass dict) | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
