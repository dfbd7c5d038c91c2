{{- /* The volumes of the further pools of a store in one pod. Neither retiring a pool nor an uninstall deletes them. */}}
{{- range $pool := (include "isthmus.statefulSets" . | fromJsonArray | first).attached }}
{{- range until (int .drives.count) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: drive-{{ . }}-{{ $pool.name }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{ include "isthmus.poolLabels" $pool }}
  annotations: {{ include "isthmus.keep" $ }}
spec:
  {{- include "isthmus.claimSpec" (list $pool.drives.size $pool.drives.storageClass) | nindent 2 }}
{{- end }}
{{- end }}
