{{- $host := printf "$(POD_NAME).%s" (include "trunkline.brokerDomain" .) -}}
{{- $secrets := include "trunkline.mountedSecrets" . | fromYaml -}}
{{- $provider := include "trunkline.kubernetesProvider" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "trunkline.metadata" (list $ "broker" "") | nindent 2 }}
spec:
  serviceName: {{ include "trunkline.name" . }}-brokers
  replicas: {{ .Values.replicas }}
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels:
      {{- include "trunkline.labels" (list $ "broker") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "trunkline.labels" (list $ "broker") | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # It leaves out cluster.size, so that growing restarts no broker.
        checksum/config: {{ print (include "trunkline.config" .) (toYaml .Values.config) | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "trunkline.pod" (list $ "broker") | nindent 6 }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      terminationGracePeriodSeconds: 300
      containers:
        - name: trunkline
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: {{ concat (list "-c" "/etc/trunkline/config/trunkline.yaml") .Values.extraArgs | toJson }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: TRUNKLINE_ADVERTISE
              value: {{ $host }}:8765
            {{- if .Values.kafka.enabled }}
            - name: TRUNKLINE_KAFKA_ADVERTISE
              value: {{ $host }}:9092{{ if .Values.external.enabled }},$(POD_NAME).{{ .Values.external.domain }}:9094{{ end }}
            {{- end }}
            {{- if .Values.zoneAsRack }}
            - name: TRUNKLINE_RACK
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            {{- end }}
            # The next variables are for "kubectl exec POD -- trunkline".
            - name: TRUNKLINE_URL
              value: {{ $host }}:8765
            {{- if .Values.tls.secretName }}
            - name: TRUNKLINE_CA_FILE
              value: /etc/trunkline/tls/ca.crt
            {{- end }}
            {{- if .Values.admin.enabled }}
            - name: TRUNKLINE_USER
              value: {{ quote .Values.admin.name }}
            - name: TRUNKLINE_PASSWORD_FILE
              value: /etc/trunkline/secret/admin-password
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: client, containerPort: 8765}
            - {name: http, containerPort: 8766}
            {{- if .Values.kafka.enabled }}
            - {name: kafka, containerPort: 9092}
            {{- if .Values.external.enabled }}
            - {name: kafka-external, containerPort: 9094}
            {{- end }}
            {{- end }}
          # /livez responds as soon as the program is loaded, also during a long recovery. A slow node may need minutes to load it.
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 30
            failureThreshold: 6
          # Replicas fill their volumes together, and clients still need a broker to read and to free space.
          readinessProbe:
            httpGet: {path: "/readyz?caught_up=true&allow_full=true", port: http}
            initialDelaySeconds: {{ .Values.readinessDelaySeconds }}
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- include "trunkline.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/trunkline}
            - {name: config, mountPath: /etc/trunkline/config, readOnly: true}
            {{- range $folder, $_ := $secrets }}
            - {name: {{ $folder }}, mountPath: /etc/trunkline/{{ $folder }}, readOnly: true}
            {{- end }}
            {{- if $provider }}
            - {name: kubernetes, mountPath: /etc/trunkline/kubernetes, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ include "trunkline.name" . }}}
        {{- range $folder, $secret := $secrets }}
        - name: {{ $folder }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 288} # 0440
        {{- end }}
        {{- if $provider }}
        - name: kubernetes
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3600}
              - configMap: {name: kube-root-ca.crt}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    {{- include "trunkline.claims" .Values.persistence | nindent 4 }}
---
{{ include "trunkline.disruptionBudget" (list $ "broker" "") }}
