{{- /* These objects have no namespace, so their names end in that of the release. */}}
{{- if (.Values.teams).enabled }}
{{- $namespace := .Release.Namespace }}
{{- range .Files.Get "files/teams-rbac.yaml" | splitList "\n---" }}
{{- $object := fromYaml . }}
{{- $name := printf "%s-%s" $object.metadata.name $namespace }}
{{- $_ := mergeOverwrite $object.metadata (dict "name" $name "labels" (dict "app.kubernetes.io/name" "isthmus")) }}
{{- if eq $object.kind "ClusterRoleBinding" }}
{{- $_ := set $object.roleRef "name" $name }}
{{- $_ := set (first $object.subjects) "namespace" $namespace }}
{{- else if eq $object.kind "ValidatingAdmissionPolicyBinding" }}
{{- $_ := set $object.spec "policyName" $name }}
{{- end }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}
