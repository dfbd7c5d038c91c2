{{- /*
A hook Job creates the Secrets that are missing. Templates never generate keys, because Argo CD renders them without
access to the cluster and would get new keys each time. The Secrets belong to no release, so an uninstall keeps them.
*/}}

{{- /* The metadata of a hook object. Takes (list $ WEIGHT). */}}
{{- define "isthmus.hook" -}}
{{ include "isthmus.metadata" (list (first .) "isthmus-create-secrets") }}
annotations:
  helm.sh/hook: pre-install,pre-upgrade
  helm.sh/hook-weight: {{ last . | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{- $args := list }}
{{- $secrets := list }}
{{- if not (or .Values.certManager.enabled .Values.tls.replicatorExistingSecret) }}
  {{- $args = concat $args (list "--site-certificates" (printf "--trust-domain=%s" (include "isthmus.trustDomain" .))) }}
  {{- with .Values.peers.host }}
    {{- $args = append $args (printf "--peer-host=%s" .) }}
  {{- end }}
  {{- $secrets = concat $secrets (list "isthmus-tls" "isthmus-store-tls") }}
{{- end }}
{{- if include "isthmus.generatesS3Certificate" . }}
  {{- $args = append $args "--s3-certificate" }}
  {{- if (.Values.failoverService).peers }}
    {{- $args = append $args (printf "--s3-host=isthmus-s3-failover.%s.svc" .Release.Namespace) }}
  {{- end }}
  {{- range .Values.s3.tls.extraNames }}
    {{- $args = append $args (printf "--s3-host=%s" .) }}
  {{- end }}
  {{- $secrets = append $secrets "isthmus-s3-tls" }}
{{- end }}
{{- if not (or .Values.admin.existingSecret .Values.externalStore) }}
  {{- $args = append $args "--admin" }}
  {{- $secrets = append $secrets "isthmus-users" }}
{{- end }}
{{- /* All pods need the same session key. A TLS key would not do, because cert-manager replaces it between their starts. */}}
{{- if and (include "isthmus.hasConsole" .) (not (.Values.console).existingSecret) }}
  {{- $args = append $args "--console" }}
  {{- $secrets = append $secrets "isthmus-console" }}
{{- end }}
{{- range .Values.users }}
  {{- if not .existingSecret }}
    {{- $args = append $args (printf "--user=%s" .name) }}
    {{- $secrets = append $secrets (printf "isthmus-user-%s" .name) }}
  {{- end }}
{{- end }}

{{- if $secrets }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "isthmus.hook" (list . -3) | nindent 2 }}
automountServiceAccountToken: false
---
# This Role cannot change or delete a Secret.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "isthmus.hook" (list . -3) | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ toJson $secrets }}, verbs: [get]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [isthmus-s3-ca], verbs: [create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "isthmus.hook" (list . -2) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: isthmus-create-secrets}
subjects:
  - {kind: ServiceAccount, name: isthmus-create-secrets, namespace: {{ quote .Release.Namespace }}}
{{- if .Values.networkPolicy.enabled }}
---
# The Job must reach the API server even if the namespace denies egress by default.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "isthmus.hook" (list . -2) | nindent 2 }}
spec:
  podSelector: {matchLabels: {app.kubernetes.io/name: isthmus-create-secrets}}
  policyTypes: [Ingress, Egress]
  egress:
    - ports: [{port: 443}, {port: 6443}, {port: 8443}]
    - {{ include "isthmus.dns" . }}
    {{- include "isthmus.items" .Values.networkPolicy.replicatorExtraEgress | indent 4 }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "isthmus.hook" (list . -1) | nindent 2 }}
spec:
  backoffLimit: 3
  # Exit code 64 means that the values do not match the existing Secrets, which a retry cannot fix.
  podFailurePolicy:
    rules: [{action: FailJob, onExitCodes: {operator: In, values: [64]}}]
  template:
    metadata:
      # A service mesh's sidecar would keep the Job from completing.
      labels: {app.kubernetes.io/name: isthmus-create-secrets, sidecar.istio.io/inject: "false"}
      annotations: {linkerd.io/inject: disabled}
    spec:
      serviceAccountName: isthmus-create-secrets
      automountServiceAccountToken: true
      restartPolicy: Never
      {{- include "isthmus.pod" (list . .Values.replicator) | nindent 6 }}
      containers:
        - name: create-secrets
          {{- include "isthmus.container" . | nindent 10 }}
          {{- /* The image of 0.4.0 knows only this shorthand of `tools create-secrets`. */}}
          args: {{ concat (list "create-secrets" (printf "--site=%s" .Values.site)) $args | toJson }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ toJson .Values.replicator.resources }}
{{- end }}
