{{/* The prefix of all names. With "-zookeeper" it fits the 52 characters that a StatefulSet may have. */}}
{{- define "trunkline.name" -}}
{{- ternary .Release.Name (printf "%s-trunkline" .Release.Name) (contains "trunkline" .Release.Name) | trunc 42 | trimSuffix "-" -}}
{{- end }}

{{- define "trunkline.brokerDomain" -}}
{{ include "trunkline.name" . }}-brokers.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "trunkline.secretName" -}}
{{ .Values.existingSecret | default (include "trunkline.name" .) }}
{{- end }}

{{/* The hosts of the chart's own ensemble, as a JSON list. It is empty with any other store. */}}
{{- define "trunkline.ensembleHosts" -}}
{{- $hosts := list -}}
{{- if not (or .Values.voters .Values.zookeeper.servers .Values.etcd.servers) -}}
{{- $name := printf "%s-zookeeper" (include "trunkline.name" .) -}}
{{- range until (int .Values.ensemble.replicas) -}}
{{- $hosts = append $hosts (printf "%s-%d.%s.%s.svc.%s" $name . $name $.Release.Namespace $.Values.clusterDomain) -}}
{{- end -}}
{{- end -}}
{{- toJson $hosts -}}
{{- end }}

{{/* The labels of a component, which are also its selector. The argument is (list $ COMPONENT). */}}
{{- define "trunkline.labels" -}}
app.kubernetes.io/name: trunkline
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* The metadata of an object. The argument is (list $ COMPONENT SUFFIX). */}}
{{- define "trunkline.metadata" -}}
name: {{ include "trunkline.name" (first .) }}{{ last . }}
namespace: {{ (first .).Release.Namespace | quote }}
labels:
  {{- include "trunkline.labels" (initial .) | nindent 2 }}
{{- end }}
