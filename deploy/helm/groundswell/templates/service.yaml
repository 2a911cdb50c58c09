# Its name resolves to all agents, admitted or not. That is how they find each other.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "groundswell.name" . }}
  labels: {{- include "groundswell.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "groundswell.labels" . | nindent 4 }}
  ports:
    - { name: quic, protocol: UDP, port: {{ .Values.port }} }
    - { name: tcp, protocol: TCP, port: {{ .Values.port }} }
