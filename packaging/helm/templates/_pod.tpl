{{/* What the pods of brokers and of the ensemble share. The argument is (list $ COMPONENT). */}}
{{- define "trunkline.pod" -}}
{{- $values := (first .).Values -}}
{{- $peers := dict "matchLabels" (include "trunkline.labels" . | fromYaml) -}}
{{- $sameNode := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $peers -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  {{- toYaml $values.podSecurityContext | nindent 2 }}
{{- range $key, $value := pick $values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ dict $key $value | toYaml }}
{{- end }}
{{- end }}
affinity:
  podAntiAffinity:
    {{- if eq $values.spread "required" }}
    requiredDuringSchedulingIgnoredDuringExecution:
      {{- list $sameNode | toYaml | nindent 6 }}
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          {{- toYaml $sameNode | nindent 10 }}
    {{- end }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      {{- toYaml $peers | nindent 6 }}
{{- end }}

{{- define "trunkline.containerSecurity" -}}
readOnlyRootFilesystem: true
allowPrivilegeEscalation: false
capabilities: {drop: [ALL]}
{{- end }}

{{/* The argument is a value "persistence". */}}
{{- define "trunkline.claims" -}}
- metadata: {name: data}
  spec:
    accessModes: [ReadWriteOnce]
    {{- with .storageClass }}
    storageClassName: {{ quote . }}
    {{- end }}
    resources:
      requests: {storage: {{ .size }}}
{{- end }}

{{/* The argument is (list $ COMPONENT SUFFIX). */}}
{{- define "trunkline.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "trunkline.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "trunkline.labels" (initial .) | nindent 6 }}
{{- end }}
