apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "groundswell.name" . }}
  labels: {{- include "groundswell.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "groundswell.labels" . | nindent 6 }}
  minReadySeconds: 10
  template:
    metadata:
      labels: {{- include "groundswell.labels" . | nindent 8 }}
    spec:
      hostNetwork: {{ .Values.hostNetwork }}
      dnsPolicy: {{ .Values.hostNetwork | ternary "ClusterFirstWithHostNet" "ClusterFirst" }}
      automountServiceAccountToken: false
      # They would be variables named SWELL_*.
      enableServiceLinks: false
      # The pause container then reaps the services that outlived an agent.
      shareProcessNamespace: true
      terminationGracePeriodSeconds: 120
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      containers:
        - name: agent
          image: {{ .Values.image | quote }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          args:
            - join
            - --run
            - --config=/var/lib/groundswell/agent.toml
            - --data=/var/lib/groundswell
            - --token-file=/etc/groundswell/token
            - --name=$(NODE_NAME)
            - --listen=0.0.0.0:{{ .Values.port }}
            - --peer={{ include "groundswell.name" . }}.{{ .Release.Namespace }}.svc:{{ .Values.port }}
            {{- range .Values.peers }}
            - {{ printf "--peer=%s" . | quote }}
            {{- end }}
            {{- with .Values.components }}
            - {{ join "," . | printf "--component=%s" | quote }}
            {{- end }}
            {{- with include "groundswell.nodeLabels" . }}
            - {{ printf "--labels=%s" . | quote }}
            {{- end }}
            {{- if not .Values.elector }}
            - --no-elector
            {{- end }}
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef: { fieldPath: spec.nodeName }
          ports:
            - { name: quic, protocol: UDP, containerPort: {{ .Values.port }} }
            - { name: tcp, protocol: TCP, containerPort: {{ .Values.port }} }
          readinessProbe:
            exec:
              command: [swell, status]
            timeoutSeconds: 5
          securityContext:
            capabilities:
              # After an update the new agent takes over its services' sockets.
              add: [SYS_PTRACE]
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/groundswell }
            - { name: token, mountPath: /etc/groundswell, readOnly: true }
      volumes:
        - name: data
          hostPath: { path: {{ .Values.dataPath | quote }}, type: DirectoryOrCreate }
        - name: token
          secret:
            secretName: {{ .Values.token.secret | quote }}
            defaultMode: 256 # 0400
            items:
              - { key: {{ .Values.token.key | quote }}, path: token }
