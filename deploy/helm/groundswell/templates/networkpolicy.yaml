{{- if dig "enabled" false (.Values.networkPolicy | default dict) }}
{{- if .Values.hostNetwork }}
{{- fail "networkPolicy needs hostNetwork=false: most network plugins apply no policy to a pod in its node's network" }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "groundswell.name" . }}
  labels: {{- include "groundswell.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "groundswell.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The services run in the agents' pods, and reach each other on ports that only their releases know.
    - from:
        - podSelector:
            matchLabels: {{- include "groundswell.labels" . | nindent 14 }}
    {{- with .Values.networkPolicy.members }}
    - from: {{ toJson . }}
      ports:
        - { protocol: UDP, port: {{ $.Values.port }} }
        - { protocol: TCP, port: {{ $.Values.port }} }
    {{- end }}
    {{- range .Values.networkPolicy.ingress }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
