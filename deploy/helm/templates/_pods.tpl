{{/* What the pods of brokers and of hooks have in common. */}}
{{- define "walrusmq.podBasics" -}}
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "walrusmq.containerBasics" -}}
{{- $image := .Values.image }}
{{- $repository := required "Set image.repository to the image that you have built and pushed: see docs/guides/kubernetes.md." $image.repository }}
{{- if regexMatch "[:@][^/]*$" $repository }}{{ fail "image.repository has a tag or a digest. Move that to image.tag or image.digest." }}{{ end -}}
name: walrusmq
image: "{{ $repository }}{{ with $image.digest }}@{{ . }}{{ else }}:{{ $image.tag }}{{ end }}"
imagePullPolicy: {{ $image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/*
The spec of a hook's pod. Takes the root context, followed by the arguments of `walrusmq pod`.
A hook that runs before an upgrade sees the old ConfigMap and Secrets, or none, so all of them are optional.
*/}}
{{- define "walrusmq.hookPod" -}}
{{- $root := first . -}}
{{ include "walrusmq.podBasics" $root }}
automountServiceAccountToken: false
restartPolicy: Never
containers:
  - {{ include "walrusmq.containerBasics" $root | indent 4 | trim }}
    command: {{ concat (list "walrusmq" "pod") (rest .) | toStrings | toJson }}
    envFrom:
      - configMapRef: {name: {{ include "walrusmq.fullname" $root }}-cluster, optional: true}
    env:
      - name: WALRUS_BOOTSTRAP
        value: {{ include "walrusmq.host" $root }}:9092
      - name: WALRUS_PASSWORD
        valueFrom: {secretKeyRef: {name: {{ include "walrusmq.authSecret" $root | quote }}, key: password, optional: true}}
    resources:
      requests: {cpu: 50m, memory: 64Mi}
      limits: {memory: 256Mi}
    volumeMounts:
      - {name: tls, mountPath: /tls}
volumes:
  - name: tls
    secret: {secretName: {{ include "walrusmq.tlsSecret" $root | quote }}, items: [{key: ca.crt, path: ca.crt}], optional: true}
{{- end }}

{{/* The brokers' pod template. It doesn't depend on replicaCount, so that scaling restarts no pod. */}}
{{- define "walrusmq.brokerPod" -}}
{{- $name := include "walrusmq.fullname" . }}
{{- $selector := include "walrusmq.selector" . | fromYaml }}
{{- $annotations := dict "checksum/settings" (include "walrusmq.settings" . | sha256sum) }}
{{- if not (or .Values.auth.enabled .Values.tls.enabled) }}
{{- $annotations = merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "9094") }}
{{- end -}}
metadata:
  labels: {{ merge (dict) $selector (.Values.podLabels | default dict) | toJson }}
  annotations: {{ merge (dict) (.Values.podAnnotations | default dict) $annotations | toJson }}
spec:
  {{- include "walrusmq.podBasics" . | nindent 2 }}
  serviceAccountName: {{ include "walrusmq.serviceAccount" . | quote }}
  automountServiceAccountToken: {{ include "walrusmq.readsZone" . | default false }}
  terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
  {{- with .Values.affinity }}
  affinity: {{ toJson . }}
  {{- end }}
  topologySpreadConstraints:
    {{- range .Values.topologySpreadConstraints }}
    - {{ toJson . }}
    {{- else }}
    - topologyKey: kubernetes.io/hostname # copies share a machine only if there are too few machines
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
      nodeTaintsPolicy: Honor
      labelSelector: {matchLabels: {{ toJson $selector }}}
    {{- with $.Values.minZones }}
    {{- /* A failed zone counts as empty. If this rule counted all pods, it would then keep the second pod of any other zone out. */}}
    - topologyKey: topology.kubernetes.io/zone # each of the first pods gets a different zone
      maxSkew: 1
      minDomains: {{ . }}
      whenUnsatisfiable: DoNotSchedule
      labelSelector:
        matchExpressions:
          - key: statefulset.kubernetes.io/pod-name
            operator: In
            values:
              {{- range until (int .) }}
              - {{ printf "%s-%d" $name . | quote }}
              {{- end }}
    {{- end }}
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: ScheduleAnyway
      labelSelector: {matchLabels: {{ toJson $selector }}}
    {{- end }}
  containers:
    - {{ include "walrusmq.containerBasics" . | indent 6 | trim }}
      command: [walrusmq, pod, serve]
      envFrom:
        - configMapRef: {name: {{ $name }}-cluster}
        - configMapRef: {name: {{ quote $name }}}
        {{- with .Values.extraEnvVarsSecret }}
        - secretRef: {name: {{ quote . }}}
        {{- end }}
      env:
        {{- include "walrusmq.variables" . | nindent 8 }}
      ports:
        - {name: kafka, containerPort: 9092}
        - {name: internal, containerPort: 9093}
        - {name: http, containerPort: 9094}
        - {name: gateway, containerPort: 9095}
        - {name: health, containerPort: 9099}
        {{- if .Values.schemaRegistry.enabled }}
        - {name: registry, containerPort: 8081}
        {{- end }}
      startupProbe: # allows ten minutes to join, or to recover from a crash
        httpGet: {path: /healthz, port: health}
        periodSeconds: 2
        failureThreshold: 300
        terminationGracePeriodSeconds: 10
      livenessProbe: # passes without a majority, because a restart wouldn't help then
        httpGet: {path: /healthz, port: health}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
        terminationGracePeriodSeconds: 10 # a node that hangs can't drain
      readinessProbe: # after a start, passes once the node has its copies
        httpGet: {path: /readyz, port: health}
        periodSeconds: 2
        timeoutSeconds: 2
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /data}
        {{- if include "walrusmq.hasNodeTls" . }}
        - {name: tls, mountPath: /tls}
        {{- end }}
        {{- range .Values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
  {{- if or (include "walrusmq.hasNodeTls" .) .Values.extraVolumes }}
  volumes:
    {{- if include "walrusmq.hasNodeTls" . }}
    - name: tls
      secret:
        secretName: {{ include "walrusmq.tlsSecret" . | quote }}
        defaultMode: 288 # 0440
        items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}, {key: ca.crt, path: ca.crt}]
    {{- end }}
    {{- range .Values.extraVolumes }}
    - {{ toJson . }}
    {{- end }}
  {{- end }}
{{- end }}
