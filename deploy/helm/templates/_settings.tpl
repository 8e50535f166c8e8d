{{/* The settings that follow from the switches, and those in `config`, as variables. */}}
{{- define "walrusmq.settings" -}}
{{- $settings := dict }}
{{- if or .Values.auth.enabled .Values.tls.enabled }}
{{- $_ := set $settings "listeners" (printf "%s://0.0.0.0:9092" (include "walrusmq.protocol" .)) }}
{{- end }}
{{- if .Values.auth.enabled }}
{{- $_ := set $settings "first.user" .Values.auth.username }}
{{- end }}
{{- if .Values.tls.enabled }}
{{- $_ := set $settings "http.security.protocol" "SSL" }}
{{- end }}
{{- if include "walrusmq.hasNodeTls" . }}
{{- $_ := set $settings "security.inter.broker.protocol" "SSL" }}
{{- if .Values.tls.allowPlaintextNodes }}{{ $_ = set $settings "allow.plaintext.nodes" true }}{{ end }}
{{- $_ = merge $settings (dict "ssl.certificate.location" "/tls/tls.crt" "ssl.key.location" "/tls/tls.key" "ssl.ca.location" "/tls/ca.crt") }}
{{- end }}
{{- if .Values.schemaRegistry.enabled }}
{{- $_ := set $settings "schema.registry.listen" "0.0.0.0:8081" }}
{{- end }}
{{- if .Values.objectStore.enabled }}
{{- $_ := required "objectStore.enabled needs objectStore.url, such as s3://BUCKET/PREFIX." .Values.objectStore.url }}
{{- range $key, $value := pick .Values.objectStore "url" "endpoint" "region" }}
{{- if $value }}{{ $_ = set $settings (print "remote.storage." $key) $value }}{{ end }}
{{- end }}
{{- with .Values.objectStore.account }}
{{- if not (hasPrefix "az://" $.Values.objectStore.url) }}{{ fail "objectStore.account is only for az://. Remove it." }}{{ end }}
{{- $_ = set $settings "remote.storage.access.key" . }}
{{- end }}
{{- end }}
{{- if and .Values.externalAccess.enabled .Values.externalAccess.host }}
{{- $_ := set $settings "gateway.advertised.listener" (include "walrusmq.externalAddress" .) }}
{{- end }}
{{- $variables := dict }}
{{- range list $settings .Values.config }}
{{- range $key, $value := . }}
{{- /* toJson, because Helm would print 604800000 as 6.048e+08. */}}
{{- $_ := set $variables (regexReplaceAll "[.-]" $key "_" | upper | print "WALRUS_") (kindIs "string" $value | ternary $value (toJson $value)) }}
{{- end }}
{{- end }}
{{- if (.Values.ingress).enabled }}
{{- $names := list (get $variables "WALRUS_HTTP_PUBLIC_NAMES") (print .Values.ingress.host (include "walrusmq.ingressPath" .)) }}
{{- $_ := set $variables "WALRUS_HTTP_PUBLIC_NAMES" (compact $names | join ",") }}
{{- end }}
{{- /* The hooks log in as the first user, so ACLs must not lock it out. */}}
{{- if and .Values.auth.enabled (or $variables.WALRUS_AUTHORIZER $variables.WALRUS_AUTHORIZER_CLASS_NAME) }}
{{- $users := append (get $variables "WALRUS_SUPER_USERS" | splitList ";") (print "User:" .Values.auth.username) }}
{{- $_ := set $variables "WALRUS_SUPER_USERS" (compact $users | uniq | join ";") }}
{{- end }}
{{- toYaml $variables }}
{{- end }}

{{/* The variables that come from the pod itself or from Secrets, and those that the pod's spec relies on. */}}
{{- define "walrusmq.variables" -}}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: POD_NAMESPACE
  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
- name: POD_ZONE
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
{{- if include "walrusmq.readsZone" . }}
- name: POD_MACHINE
  valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
{{- end }}
- name: DOMAIN # for your own variables: $(POD_NAME).$(DOMAIN) resolves to the pod's IP address
  value: {{ include "walrusmq.fullname" . }}-nodes.$(POD_NAMESPACE).svc
- name: WALRUS_INTERNAL_LISTEN
  value: 0.0.0.0:9093
- name: WALRUS_GATEWAY_LISTEN
  value: 0.0.0.0:9095
- name: WALRUS_HEALTH_LISTEN
  value: 0.0.0.0:9099
- name: WALRUS_DRAIN_ON_STOP_MS # keep it below the grace period, so that there is time for the shutdown itself
  value: {{ sub .Values.terminationGracePeriodSeconds 15 }}s
- name: WALRUS_CLUSTER_SECRET
  valueFrom: {secretKeyRef: {name: {{ include "walrusmq.clusterSecret" . | quote }}, key: cluster-secret}}
{{- with .Values.clusterSecret.previousSecret }}
- name: WALRUS_PREVIOUS_CLUSTER_SECRET
  valueFrom: {secretKeyRef: {name: {{ quote . }}, key: cluster-secret}}
{{- end }}
- name: WALRUS_BOOTSTRAP # for commands in the pod
  value: {{ .Values.tls.enabled | ternary "$(POD_NAME)-broker.$(POD_NAMESPACE).svc" "127.0.0.1" }}:9092
{{- if .Values.auth.enabled }}
{{- range list "WALRUS_FIRST_PASSWORD" "WALRUS_PASSWORD" }}
- name: {{ . }}
  valueFrom: {secretKeyRef: {name: {{ include "walrusmq.authSecret" $ | quote }}, key: password}}
{{- end }}
{{- end }}
{{- with and .Values.objectStore.enabled .Values.objectStore.existingSecret }}
{{- if not (or (hasPrefix "gs://" $.Values.objectStore.url) $.Values.objectStore.account) }}
- name: WALRUS_REMOTE_STORAGE_ACCESS_KEY
  valueFrom: {secretKeyRef: {name: {{ quote . }}, key: access-key}}
{{- end }}
- name: WALRUS_REMOTE_STORAGE_SECRET_KEY
  valueFrom: {secretKeyRef: {name: {{ quote . }}, key: secret-key}}
{{- end }}
{{- range .Values.extraEnvVars }}
- {{ toJson . }}
{{- end }}
{{- end }}
