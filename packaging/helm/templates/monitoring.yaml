{{- $name := include "trunkline.name" . }}
{{- $metadata := include "trunkline.metadata" (list $ "monitoring" "") | fromYaml }}
{{- $_ := mergeOverwrite $metadata.labels .Values.monitoring.labels }}
{{- if .Values.monitoring.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  jobLabel: app.kubernetes.io/name # the alert rules expect the job "trunkline"
  selector:
    matchLabels:
      {{- include "trunkline.labels" (list $ "broker") | nindent 6 }}
  endpoints:
    - port: http
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
      {{- if .Values.admin.enabled }}
      authorization:
        credentials:
          name: {{ .Values.monitoring.tokenSecret | default (printf "%s-metrics" $name) | quote }}
          key: token
      {{- end }}
      {{- with .Values.tls.secretName }}
      scheme: https
      tlsConfig:
        serverName: {{ $name }}-0.{{ include "trunkline.brokerDomain" $ }} # all brokers have one certificate
        ca:
          secret: {name: {{ quote . }}, key: ca.crt}
      {{- end }}
{{- end }}
{{- with .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  {{- kindIs "bool" . | ternary ($.Files.Get "files/prometheus-alerts.yaml") . | nindent 2 }}
{{- end }}
{{- with .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "trunkline.metadata" (list $ "monitoring" "-dashboard") | nindent 2 }}
    grafana_dashboard: "1"
data:
  trunkline.json: {{ kindIs "bool" . | ternary ($.Files.Get "files/grafana-dashboard.json") . | toJson }}
{{- end }}
