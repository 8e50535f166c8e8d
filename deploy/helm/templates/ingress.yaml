{{- with and (.Values.ingress).enabled .Values.ingress }}
{{- /* Other controllers have their own way to learn that the pods speak HTTPS. */}}
{{- $defaults := $.Values.tls.enabled | ternary (dict "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS") dict }}
apiVersion: networking.k8s.io/v1
kind: Ingress
{{ include "walrusmq.metadata" (list $ "") }}
  annotations: {{ merge dict (.annotations | default dict) $defaults | toJson }}
spec:
  {{- with .className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- if .tlsSecret }}
  tls:
    - {hosts: [{{ quote .host }}], secretName: {{ quote .tlsSecret }}}
  {{- end }}
  rules:
    - host: {{ quote .host }}
      http:
        paths:
          - path: {{ include "walrusmq.ingressPath" $ | default "/" | quote }}
            pathType: Prefix
            backend: {service: {name: {{ include "walrusmq.fullname" $ | quote }}, port: {name: http}}}
{{- end }}
