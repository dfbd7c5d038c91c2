{{/* The name, namespace and label of an object. Takes (list $ NAME). Names are fixed, because a namespace has one site. */}}
{{- define "isthmus.metadata" -}}
name: {{ index . 1 | quote }}
namespace: {{ (first .).Release.Namespace | quote }}
labels: {app.kubernetes.io/name: isthmus}
{{- end }}

{{/* The labels that select the pods of one component. Takes "store" or "replicator". */}}
{{- define "isthmus.pods" -}}
{app.kubernetes.io/name: isthmus, app.kubernetes.io/component: {{ . }}}
{{- end }}

{{/* The annotations of an object that must survive an uninstall. */}}
{{- define "isthmus.keep" -}}
{helm.sh/resource-policy: keep, argocd.argoproj.io/sync-options: "Delete=false,Prune=false"}
{{- end }}

{{- define "isthmus.trustDomain" -}}
{{ .Values.trustDomain | default (printf "%s.isthmus.internal" .Values.site) }}
{{- end }}

{{/* The SPIFFE ID of the site, without the final /store or /replicator. */}}
{{- define "isthmus.spiffe" -}}
spiffe://{{ include "isthmus.trustDomain" . }}/site/{{ .Values.site }}
{{- end }}

{{- define "isthmus.replicatorSecret" -}}
{{ .Values.tls.replicatorExistingSecret | default "isthmus-tls" }}
{{- end }}

{{/* Not empty if the hook Job generates the S3 certificate. */}}
{{- define "isthmus.generatesS3Certificate" -}}
{{ if and .Values.s3.tls.enabled (not .Values.s3.tls.existingSecret) (not .Values.certManager.enabled) (not .Values.externalStore) }}true{{ end }}
{{- end }}

{{/* Not empty if the external store pushes its notifications to the replicator. */}}
{{- define "isthmus.hasWebhook" -}}
{{ if dig "changes" "webhook" "" (.Values.externalStore | default dict) }}true{{ end }}
{{- end }}

{{/* Not empty if the store accepts the cluster's service account tokens. */}}
{{- define "isthmus.hasWebIdentity" -}}
{{ if or .Values.webIdentity.subjects (.Values.teams).enabled }}true{{ end }}
{{- end }}

{{/* Not empty if the store runs on several nodes. */}}
{{- define "isthmus.hasNodes" -}}
{{ if gt (int .Values.nodes) 1 }}true{{ end }}
{{- end }}

{{/* Not empty if a second replicator stands by, and the journal is in the store. See manifests/components/standby. */}}
{{- define "isthmus.hasStandby" -}}
{{ if and (include "isthmus.hasNodes" .) (not .Values.ha.enabled) }}true{{ end }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "isthmus.container" -}}
{{- $image := .Values.image.repository }}
{{- if or .Values.image.tag (not .Values.image.digest) }}
{{- $image = printf "%s:%s" $image (.Values.image.tag | default .Chart.AppVersion) }}
{{- end -}}
image: {{ list $image .Values.image.digest | compact | join "@" | quote }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The security and scheduling fields of a pod. Takes a list that begins with $ and ends with the component's values. */}}
{{- define "isthmus.pod" -}}
{{- $values := (first .).Values -}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if not $values.openshift }}
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with $values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $field, $value := pick (last .) "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
{{- if $value }}
{{ $field }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* A pod template of the store or replicator, up to its containers. Takes (list $ COMPONENT VALUES). */}}
{{- define "isthmus.podTemplate" -}}
{{- $component := index . 1 }}
{{- $own := last . }}
{{- $isNode := and (eq $component "store") (include "isthmus.hasNodes" (first .)) }}
{{- $hasStandby := and (eq $component "replicator") (include "isthmus.hasStandby" (first .)) }}
{{- $checksum := include (printf "isthmus.%sFiles" $component) (first .) | sha256sum -}}
metadata:
  labels: {{ merge (include "isthmus.pods" $component | fromYaml) ($own.podLabels | default dict) | toJson }}
  annotations: {{ merge (dict "checksum/config" $checksum) ($own.podAnnotations | default dict) | toJson }}
spec:
  serviceAccountName: isthmus-{{ $component }}
  terminationGracePeriodSeconds: {{ if $isNode }}150{{ else }}60{{ end }}
  {{- include "isthmus.pod" . | nindent 2 }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: kubernetes.io/hostname
      {{- if $hasStandby }}
      whenUnsatisfiable: DoNotSchedule
      nodeTaintsPolicy: Honor
      {{- else }}
      whenUnsatisfiable: ScheduleAnyway
      {{- end }}
      labelSelector: {matchLabels: {{ include "isthmus.pods" $component }}}
      {{- if and (eq $component "replicator") (first .).Values.ha.enabled }}
      {{- /* If the pods that a rollout replaces were counted, their successors could end up on one node. */}}
      matchLabelKeys: [pod-template-hash]
      {{- end }}
    {{- if or $isNode $hasStandby }}
    - maxSkew: 1
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: ScheduleAnyway
      labelSelector: {matchLabels: {{ include "isthmus.pods" $component }}}
      {{- if $isNode }}
      matchLabelKeys: [replication.isthmus.dev/pool]
      {{- end }}
    {{- end }}
{{- end }}

{{/* A volume claim template, which is immutable and so has no version label. Takes (list NAME SIZE CLASS [ANNOTATIONS]). */}}
{{- define "isthmus.claim" -}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    name: {{ index . 0 }}
    labels: {app.kubernetes.io/name: isthmus}
    {{- range slice . 3 | compact }}
    annotations: {{ toJson . }}
    {{- end }}
  spec:
    {{- include "isthmus.claimSpec" (slice . 1 3) | nindent 4 }}
{{- end }}

{{/* The spec of a claim. Takes (list SIZE CLASS). */}}
{{- define "isthmus.claimSpec" -}}
accessModes: [ReadWriteOnce]
resources: {requests: {storage: {{ first . | quote }}}}
{{- with last . }}
storageClassName: {{ quote . }}
{{- end }}
{{- end }}

{{/* Appends a list from the values to a list in a template. */}}
{{- define "isthmus.items" -}}
{{- range . }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* A NetworkPolicy peer. Takes the name of a namespace. */}}
{{- define "isthmus.namespace" -}}
{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: {{ quote . }}}}}
{{- end }}

{{/* The egress rule for DNS. No selector matches NodeLocal DNSCache, and OpenShift's DNS pods listen on 5353. */}}
{{- define "isthmus.dns" -}}
ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}, {port: 5353, protocol: UDP}, {port: 5353, protocol: TCP}]
{{- end }}

{{/* Whether every namespace may connect to S3. Takes the chart's values, in which `--reuse-values` can leave the key unset. */}}
{{- define "isthmus.admitsAllNamespaces" -}}
{{- if and (.teams).enabled (ne (toString (.teams).admitAllNamespaces) "false") }}true{{ end }}
{{- end }}

{{/* The ingress rule for S3 clients. Takes the chart's values. */}}
{{- define "isthmus.s3Clients" -}}
- from:
    - namespaceSelector: {matchLabels: {replication.isthmus.dev/s3-client: "true"}}
    {{- if include "isthmus.admitsAllNamespaces" . }}
    - namespaceSelector: {}
    {{- end }}
    {{- range .networkPolicy.s3Namespaces }}
    - {{ include "isthmus.namespace" . }}
    {{- end }}
    {{- range .networkPolicy.s3Cidrs }}
    - ipBlock: {cidr: {{ quote . }}}
    {{- end }}
  ports: [{port: 9000}]
{{- end }}
