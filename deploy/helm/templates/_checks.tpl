{{/* Refuses the wrong values that values.schema.json can't explain. */}}
{{- define "walrusmq.checkValues" -}}
{{- if kindIs "float64" .Values.image.tag }}
{{- fail "image.tag is a number, so Helm can't tell 1.0 from 1. Put the tag in quotes, or use --set-string." }}
{{- end }}
{{- if (.Values.ingress).enabled }}
{{- if not .Values.auth.enabled }}
{{- fail "ingress.enabled needs auth.enabled. Without logins, whoever reaches the Ingress would see your topics, groups and clients." }}
{{- end }}
{{- $_ := required "ingress.enabled needs ingress.host, the name that browsers use." .Values.ingress.host }}
{{- if not (or .Values.ingress.tlsSecret .Values.ingress.allowPlaintext) }}
{{- fail "ingress.enabled needs ingress.tlsSecret. Without it, passwords and records may reach the Ingress in clear text. If your controller adds TLS by itself, set ingress.allowPlaintext." }}
{{- end }}
{{- end }}
{{- include "walrusmq.checkExternalAccess" . }}
{{- $known := .Files.Lines "files/settings.txt" }}
{{- $managed := list "data.dir" "log.dir" "log.dirs" "node.id" "broker.id" "join" "join.or.found" "cluster.secret" "previous.cluster.secret" "allow.plaintext.nodes" "listen" "advertised.listener" "internal.listen" "http.listen" "health.listen" "gateway.listen" "drain.on.stop.ms" }}
{{- range $key, $_ := .Values.config }}
{{- $name := regexReplaceAll "[_-]" $key "." }}
{{- if has $name $managed }}
{{- fail (printf "config has %s, which the chart manages itself. Remove it." $key) }}
{{- else if not (or (has $name $known) (hasPrefix "listener.name." $name)) }}
{{- fail (printf "config has %s, which isn't a setting. docs/reference/settings.md lists them." $key) }}
{{- else if and (ne $key $name) (hasKey $.Values.config $name) }}
{{- fail (printf "config has %s, but also %s, perhaps as the chart's default. Use only the name with dots." $key $name) }}
{{- end }}
{{- end }}
{{- include "walrusmq.checkNumbers" .Values.config }}
{{- range (.Values.provisioning).topics }}
{{- include "walrusmq.checkNumbers" .config }}
{{- if gt (int .replicationFactor) (int $.Values.replicaCount) }}
{{- fail (printf "The topic %s has a replicationFactor above replicaCount. Leave it out to get up to three copies." .name) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Refuses to open a cluster without logins to the outside, unless the values say who may come in. */}}
{{- define "walrusmq.checkExternalAccess" -}}
{{- $service := .Values.externalAccess.service }}
{{- $isStated := get (include "walrusmq.settings" . | fromYaml) "WALRUS_GATEWAY_SECURITY_PROTOCOL" }}
{{- if and .Values.externalAccess.enabled (not .Values.auth.enabled) (not $isStated) }}
{{- $why := "externalAccess.enabled needs auth.enabled. Without logins, whoever reaches the Service could read and delete everything." }}
{{- if and (eq $service.type "LoadBalancer") (not $service.loadBalancerSourceRanges) }}
{{- fail (print $why " For a private network, list its addresses in externalAccess.service.loadBalancerSourceRanges.") }}
{{- else if eq $service.type "NodePort" }}
{{- fail (printf "%s If only trusted clients reach your machines, add `gateway.security.protocol: %s` to config." $why (include "walrusmq.protocol" .)) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Helm reads the numbers in a file as floats, which are exact only below 2^53. Kafka's "never" is 2^63 - 1. */}}
{{- define "walrusmq.checkNumbers" -}}
{{- range $key, $value := . }}
{{- if and (kindIs "float64" $value) (ge $value 9007199254740992.0) }}
{{- fail (printf "%s is so large that Helm would round it. Put the number in quotes." $key) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Refuses an upgrade that would harm the running cluster. `helm template` sees no cluster, so it refuses nothing. */}}
{{- define "walrusmq.checkUpgrade" -}}
{{- $name := include "walrusmq.fullname" . }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $before := .metadata.annotations | default dict }}
{{- $now := include "walrusmq.fingerprints" $ | fromYaml }}
{{- $changed := list }}
{{- range $key, $value := $now }}
{{- if and (hasKey $before $key) (ne (get $before $key) $value) }}{{ $changed = append $changed $key }}{{ end }}
{{- end }}
{{- if has "walrusmq/volumes" $changed }}
{{- fail (printf "Kubernetes can't change the volumes of a StatefulSet. Resize each PersistentVolumeClaim yourself, run `kubectl -n %s delete statefulset %s --cascade=orphan`, which keeps the pods running, and upgrade again." $.Release.Namespace $name) }}
{{- end }}
{{- $staying := min .spec.replicas $.Values.replicaCount | int }}
{{- if eq $.Values.updateStrategy.type "RollingUpdate" }}
{{- $isOptional := has "optional" (list (get $before "walrusmq/tls") (get $now "walrusmq/tls")) }}
{{- if and (has "walrusmq/tls" $changed) (not $isOptional) (gt (int $.Values.replicaCount) 1) }}
{{- fail "Pods with and without TLS can't talk to each other. First upgrade with TLS on and tls.allowPlaintextNodes=true. Or upgrade with --set updateStrategy.type=OnDelete, and delete all pods at once." }}
{{- end }}
{{- if gt (int $.Values.replicaCount) 1 }}{{ include "walrusmq.checkClusterSecret" (list $ .) }}{{ end }}
{{- if has "walrusmq/pods" $changed }}
{{- /* Kubernetes updates from the last pod to the first, and doesn't wait for a pod with a lower number. */}}
{{- $down := "" }}
{{- range until $staying }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name .) }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $pod }}
{{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) }}{{ $isReady = true }}{{ end }}
{{- end }}
{{- if not $isReady }}
{{- $down = printf "%s-%d" $name . }}
{{- else if $down }}
{{- fail (printf "The pod %s isn't ready, and this upgrade would stop a second pod. Wait until it is ready. If this upgrade is the cure, add --set updateStrategy.type=OnDelete, delete that pod, and upgrade with RollingUpdate once it is ready." $down) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/*
Refuses to switch to a Secret with another cluster secret without previousSecret, or to generate a deleted Secret again.
Takes the root context and the running StatefulSet.
*/}}
{{- define "walrusmq.checkClusterSecret" -}}
{{- $root := first . }}
{{- $newName := include "walrusmq.clusterSecret" $root }}
{{- range (first (last .).spec.template.spec.containers).env }}
{{- $oldName := dig "valueFrom" "secretKeyRef" "name" "" . }}
{{- if and (eq .name "WALRUS_CLUSTER_SECRET") $oldName (ne $oldName ($root.Values.clusterSecret.existingSecret | default "")) }}
{{- $old := lookup "v1" "Secret" $root.Release.Namespace $oldName | dig "data" "cluster-secret" "" }}
{{- $new := lookup "v1" "Secret" $root.Release.Namespace $newName | dig "data" "cluster-secret" "" }}
{{- $isKept := eq $oldName ($root.Values.clusterSecret.previousSecret | default "") }}
{{- if or (not $old) (and (ne $old $new) (not $isKept)) }}
{{- fail (printf "This upgrade would change the cluster secret, and pods with different secrets can't talk to each other. To keep the secret, copy a pod's WALRUS_CLUSTER_SECRET to the key cluster-secret of the Secret %s, and set clusterSecret.existingSecret to that name. To change the secret, also set clusterSecret.previousSecret=%s. Or upgrade with --set updateStrategy.type=OnDelete, and delete all pods at once." (empty $old | ternary $oldName $newName) $oldName) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* Annotations of the StatefulSet, from which the next upgrade learns what it changes. */}}
{{- define "walrusmq.fingerprints" -}}
walrusmq/pods: {{ print (include "walrusmq.brokerPod" . | fromYaml | toJson) .Values.updateStrategy.type | sha256sum | quote }}
walrusmq/tls: {{ if not (include "walrusmq.hasNodeTls" .) }}"false"{{ else if .Values.tls.allowPlaintextNodes }}optional{{ else }}"true"{{ end }}
walrusmq/volumes: {{ toJson .Values.persistence | quote }}
{{- end }}
