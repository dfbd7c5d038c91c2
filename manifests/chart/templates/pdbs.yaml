apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "isthmus.metadata" (list . "isthmus-replicator") | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector: {matchLabels: {{ include "isthmus.pods" "replicator" }}}
{{- if not .Values.externalStore }}
{{- /* Each pool may lose one node. Kubernetes cannot evict a pod that two budgets select. */}}
{{- range include "isthmus.statefulSets" . | fromJsonArray }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "isthmus.metadata" (list $ .name) | nindent 2 }}
spec:
  maxUnavailable: {{ ternary 1 0 $.Values.store.allowEviction }}
  unhealthyPodEvictionPolicy: {{ if include "isthmus.hasNodes" $ }}IfHealthyBudget{{ else }}AlwaysAllow{{ end }}
  selector: {{ include "isthmus.poolSelector" (list $ .pool) }}
{{- end }}
{{- end }}
