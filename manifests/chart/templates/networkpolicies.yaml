{{- $policy := .Values.networkPolicy }}
{{- if $policy.enabled }}
{{- $store := printf "{matchLabels: %s}" (include "isthmus.pods" "store") }}
{{- $replicator := printf "{matchLabels: %s}" (include "isthmus.pods" "replicator") }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-dns") | nindent 2 }}
spec:
  podSelector: {matchLabels: {app.kubernetes.io/name: isthmus}}
  policyTypes: [Egress]
  egress:
    - {{ include "isthmus.dns" . }}
{{- if not .Values.externalStore }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-store") | nindent 2 }}
spec:
  podSelector: {{ $store }}
  policyTypes: [Ingress, Egress]
  ingress:
    {{- include "isthmus.s3Clients" .Values | nindent 4 }}
    {{- range $component, $isUsed := dict "relay" (.Values.activeService).enabled "failover" (.Values.failoverService).peers "drill" (.Values.drills).schedule }}
    {{- if $isUsed }}
    - from: [{podSelector: {matchLabels: {{ include "isthmus.pods" $component }}}}]
      ports: [{port: 9000}]
    {{- end }}
    {{- end }}
    - from: [{podSelector: {{ $replicator }}}]
      ports: [{port: 9001}, {port: 9000}]
    - from: [{podSelector: {{ $store }}}]
      ports: [{port: 9002}]
    - from: [{{ include "isthmus.namespace" $policy.monitoringNamespace }}]
      ports: [{port: 9090}]
    {{- /* A rule without sources would admit everybody. */}}
    {{- if and (include "isthmus.hasConsole" .) (or $policy.consoleNamespaces $policy.consoleCidrs) }}
    - from:
        {{- range $policy.consoleNamespaces }}
        - {{ include "isthmus.namespace" . }}
        {{- end }}
        {{- range $policy.consoleCidrs }}
        - ipBlock: {cidr: {{ quote . }}}
        {{- end }}
      ports: [{port: 9080}]
    {{- end }}
  egress:
    - to: [{podSelector: {{ $store }}}]
      ports: [{port: 9002}]
    {{- if include "isthmus.hasWebIdentity" . }}
    # The API server publishes the keys that sign service account tokens.
    - ports: [{port: 443}, {port: 6443}, {port: 8443}]
    {{- end }}
    {{- if include "isthmus.hasConsole" . }}
    {{- with (include "isthmus.consoleIdentity" . | fromJson).issuer }}
    # The console completes each login at the OpenID Connect provider.
    - ports: [{port: {{ regexFind ":[0-9]+$" (urlParse .).host | trimPrefix ":" | default 443 }}}]
    {{- end }}
    {{- end }}
    {{- include "isthmus.items" $policy.storeExtraEgress | indent 4 }}
{{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-replicator") | nindent 2 }}
spec:
  podSelector: {{ $replicator }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{port: 8443}]
    - from: [{{ include "isthmus.namespace" $policy.monitoringNamespace }}]
      ports: [{port: 9090}]
    {{- with $policy.healthFrom }}
    - from: {{ toJson . }}
      ports: [{port: 9090}]
    {{- end }}
    {{- with $policy.eventsFrom }}
    - from: {{ toJson . }}
      ports: [{port: 9090}]
    {{- end }}
  egress:
    {{- if .Values.externalStore }}
    {{- $url := .Values.externalStore.endpoint | default "" | trimSuffix "/" }}
    - ports: [{port: {{ regexFind ":[0-9]+$" $url | trimPrefix ":" | default (ternary 443 80 (hasPrefix "https" $url)) }}}]
    {{- else }}
    - to: [{podSelector: {{ $store }}}]
      ports: [{port: 9001}]
    {{- end }}
    # These are the ports of peers, the API server and S3 targets, and the NodePort range.
    - ports: [{port: 8443}, {port: 443}, {port: 6443}, {port: 9000}, {port: 7480}]
    - ports: [{port: 30000, endPort: 32767}]
    # The agent of EKS Pod Identity, which issues the credentials for AWS S3.
    - to: [{ipBlock: {cidr: 169.254.170.23/32}}, {ipBlock: {cidr: "fd00:ec2::23/128"}}]
      ports: [{port: 80}]
    {{- include "isthmus.items" $policy.replicatorExtraEgress | indent 4 }}
{{- if .Values.ha.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-replicator-journal") | nindent 2 }}
spec:
  podSelector: {{ $replicator }}
  policyTypes: [Egress]
  egress:
    - ports: [{port: 5432}]
{{- end }}
{{- if .Values.ha.cloudNativePG.enabled }}
{{- $database := "{matchLabels: {cnpg.io/cluster: isthmus-journal-db}}" }}
---
# The database outlives an uninstall, and so must its policy.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-journal-db") | nindent 2 }}
  annotations: {{ include "isthmus.keep" . }}
spec:
  podSelector: {{ $database }}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - {{ include "isthmus.namespace" .Values.ha.cloudNativePG.operatorNamespace }}
        - podSelector: {{ $database }}
      ports: [{port: 8000}, {port: 5432}]
    - from: [{podSelector: {{ $replicator }}}]
      ports: [{port: 5432}]
  egress:
    - to: [{podSelector: {{ $database }}}]
      ports: [{port: 8000}, {port: 5432}]
    - ports: [{port: 443}, {port: 6443}]
    - {{ include "isthmus.dns" . }}
{{- end }}
{{- end }}
