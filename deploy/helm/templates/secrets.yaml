{{- /* Generated values are looked up, so they survive upgrades. Like the volumes, they survive `helm uninstall` too. */}}
{{- $name := include "walrusmq.fullname" . }}
{{- $namespace := .Release.Namespace }}
{{- if not .Values.clusterSecret.existingSecret }}
---
apiVersion: v1
kind: Secret
{{ include "walrusmq.metadata" (list . "") }}
  annotations: {helm.sh/resource-policy: keep}
data:
  cluster-secret: {{ lookup "v1" "Secret" $namespace $name | dig "data" "cluster-secret" (randAlphaNum 48 | b64enc) | quote }}
{{- end }}
{{- if and .Values.auth.enabled (not .Values.auth.existingSecret) }}
---
apiVersion: v1
kind: Secret
{{ include "walrusmq.metadata" (list . "-auth") }}
  annotations: {helm.sh/resource-policy: keep}
data:
  password: {{ lookup "v1" "Secret" $namespace (print $name "-auth") | dig "data" "password" (randAlphaNum 32 | b64enc) | quote }}
{{- end }}
{{- if and (include "walrusmq.hasNodeTls" .) (not .Values.tls.existingSecret) }}
{{- $hosts := list $name (printf "%s.%s" $name $namespace) (printf "*.%s.svc" $namespace) (printf "*.%s.svc.%s" $namespace .Values.clusterDomain) (printf "*.%s-nodes.%s.svc" $name $namespace) }}
{{- $hosts = concat $hosts (list "localhost" "127.0.0.1" .Values.externalAccess.host) .Values.tls.extraHosts | compact | uniq }}
{{- $stored := lookup "v1" "Secret" $namespace (print $name "-tls") }}
{{- $data := $stored.data }}
{{- /* Other hosts need another certificate. The CA stays, so clients notice nothing. */}}
{{- if ne (dig "metadata" "annotations" "walrusmq/hosts" "" $stored) (join "," $hosts) }}
{{- $ca := "" }}
{{- if $data }}{{ $ca = buildCustomCert (get $data "ca.crt") (get $data "ca.key") }}{{ else }}{{ $ca = genCA (print $name " CA") 3650 }}{{ end }}
{{- $addresses := list }}
{{- $names := list }}
{{- range $hosts }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
{{- $issued := genSignedCert $name $addresses $names 3650 $ca }}
{{- $data = dict "ca.crt" (b64enc $ca.Cert) "ca.key" (b64enc $ca.Key) "tls.crt" (b64enc $issued.Cert) "tls.key" (b64enc $issued.Key) }}
{{- end }}
---
apiVersion: v1
kind: Secret
{{ include "walrusmq.metadata" (list . "-tls") }}
  annotations: {helm.sh/resource-policy: keep, walrusmq/hosts: {{ join "," $hosts | quote }}}
type: kubernetes.io/tls
data: {{ toJson $data }}
{{- end }}
