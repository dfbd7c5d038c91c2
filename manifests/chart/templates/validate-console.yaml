{{- /* Refuses console values that cannot work or would be ignored. A store that refused them at its start would stop S3. */}}
{{- with .Values.console }}
{{- $policy := $.Values.networkPolicy }}
{{- if and (not .enabled) (or .ingress.enabled .oidc.webIdentity (ne .service.type "ClusterIP")) }}
  {{- fail "console.ingress, console.oidc and console.service require console.enabled" }}
{{- end }}
{{- if and .service.nodePort (eq .service.type "ClusterIP") }}
  {{- fail "console.service.nodePort requires console.service.type NodePort or LoadBalancer" }}
{{- end }}

{{- if .ingress.enabled }}
  {{- $_ := required "console.ingress.enabled requires console.ingress.host" .ingress.host }}
  {{- if has .ingress.host (concat ($.Values.ingress.hosts | default list) ($.Values.gateway.hostnames | default list)) }}
    {{- fail "console.ingress.host must differ from the hosts of S3, so that no object is served in the console's origin" }}
  {{- end }}
{{- end }}
{{- $config := include "isthmus.consoleConfig" $ | fromYaml }}
{{- if eq ($config.url | default "" | lower) (lower $config.s3_url) }}
  {{- fail "console.url must differ from the address of S3, so that no object is served in the console's origin" }}
{{- end }}
{{- if and (or .ingress.enabled (ne .service.type "ClusterIP")) $policy.enabled (not (or $policy.consoleNamespaces $policy.consoleCidrs)) }}
  {{- fail "an exposed console requires networkPolicy.consoleNamespaces or networkPolicy.consoleCidrs, which admit its clients" }}
{{- end }}

{{- if values .oidc | compact }}
  {{- if not (and .oidc.webIdentity .oidc.clientId) }}
    {{- fail "console.oidc requires both webIdentity and clientId" }}
  {{- end }}
  {{- $identity := include "isthmus.consoleIdentity" $ | fromJson }}
  {{- if not $identity }}
    {{- fail (printf "console.oidc.webIdentity: store.config.web_identities has no entry named %q" .oidc.webIdentity) }}
  {{- end }}
  {{- $audiences := $identity.audiences | default list }}
  {{- if not (or (has .oidc.clientId $audiences) (has (print "azp:" .oidc.clientId) $audiences)) }}
    {{- fail (printf "console.oidc.clientId %q must be one of the audiences of the web identity" .oidc.clientId) }}
  {{- end }}
  {{- $_ := required "console.oidc requires console.url or console.ingress, to which the provider redirects" (include "isthmus.consoleUrl" $) }}
{{- end }}
{{- end }}
