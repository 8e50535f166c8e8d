{{/* As a subchart, the chart's name is its alias, which may have capitals and underscores. */}}
{{- define "walrusmq.name" -}}
{{ .Values.nameOverride | default .Chart.Name | lower | replace "_" "-" | trunc 63 | trimSuffix "-" }}
{{- end }}

{{/*
A valid name for a Service, with room for suffixes. A hash keeps shortened names apart.
A release name that ends in one of the chart's suffixes is extended too: the release walrusmq already has a ConfigMap walrusmq-cluster.
*/}}
{{- define "walrusmq.fullname" -}}
{{- $chart := include "walrusmq.name" . }}
{{- $hasSuffix := regexMatch "[-.](auth|[0-9]+-broker|cluster|dashboards|external|metrics|nodes|tls)$" .Release.Name }}
{{- $name := and (eq $chart "walrusmq") (contains $chart .Release.Name) (not $hasSuffix) | ternary .Release.Name (printf "%s-%s" .Release.Name $chart) | replace "." "-" }}
{{- if regexMatch "^[0-9]" $name }}{{ $name = print "w" $name }}{{ end }}
{{- if gt (len $name) 48 }}{{ $name = printf "%s-%s" (trunc 41 $name) (sha256sum $name | trunc 6) }}{{ end }}
{{- .Values.fullnameOverride | default $name }}
{{- end }}

{{- define "walrusmq.labels" -}}
app.kubernetes.io/name: {{ include "walrusmq.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "walrusmq.selector" -}}
{{- if .Values.selectorLabelsOverride -}}
{{ toYaml .Values.selectorLabelsOverride }}
{{- else -}}
{{ include "walrusmq.labels" . }}
app.kubernetes.io/component: broker
{{- end }}
{{- end }}

{{/* Takes the root context and the suffix of the name. The caller may append further labels. */}}
{{- define "walrusmq.metadata" -}}
metadata:
  name: {{ print (include "walrusmq.fullname" (first .)) (last .) | quote }}
  namespace: {{ (first .).Release.Namespace | quote }}
  labels:
    {{- include "walrusmq.labels" (first .) | nindent 4 }}
{{- end }}

{{- define "walrusmq.host" -}}
{{ include "walrusmq.fullname" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "walrusmq.protocol" -}}
{{ if .Values.auth.enabled }}SASL_{{ end }}{{ .Values.tls.enabled | ternary "SSL" "PLAINTEXT" }}
{{- end }}

{{- define "walrusmq.externalAddress" -}}
{{- with .Values.externalAccess }}{{ .host }}:{{ eq .service.type "NodePort" | ternary .service.nodePort .service.port }}{{ end }}
{{- end }}

{{/* Without a slash at its end, so it is empty for the root. */}}
{{- define "walrusmq.ingressPath" -}}
{{ .Values.ingress.path | default "" | trimSuffix "/" }}
{{- end }}

{{- define "walrusmq.clusterSecret" -}}
{{ .Values.clusterSecret.existingSecret | default (include "walrusmq.fullname" .) }}
{{- end }}

{{- define "walrusmq.authSecret" -}}
{{ .Values.auth.existingSecret | default (print (include "walrusmq.fullname" .) "-auth") }}
{{- end }}

{{/* Not empty if the nodes use TLS between them. */}}
{{- define "walrusmq.hasNodeTls" -}}
{{ if or .Values.tls.enabled .Values.tls.betweenNodes }}true{{ end }}
{{- end }}

{{- define "walrusmq.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (print (include "walrusmq.fullname" .) "-tls") }}
{{- end }}

{{- define "walrusmq.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (.Values.serviceAccount.create | ternary (include "walrusmq.fullname" .) "default") }}
{{- end }}

{{/*
Not empty if pods ask the API server for their zone. From 1.35 on, Kubernetes copies it into a label of the pod.
Without a cluster, Helm knows no kinds, and assumes the Kubernetes version that it was built with. The real one may be older.
*/}}
{{- define "walrusmq.readsZone" -}}
{{- $version := .Capabilities.KubeVersion }}
{{- $builtWith := get (toJson .Capabilities.HelmVersion | fromJson) "kube_client_version" }}
{{- $mayBeDefault := has $builtWith (list "" (printf "v%s.%s" $version.Major $version.Minor)) }}
{{- $isGuess := and $mayBeDefault (not (.Capabilities.APIVersions.Has "apps/v1/StatefulSet")) }}
{{- $mayBeOld := or $isGuess (semverCompare "<1.35.0-0" $version.Version) }}
{{- if and .Values.rbac.create (ne (include "walrusmq.serviceAccount" .) "default") $mayBeOld }}true{{ end }}
{{- end }}
