{{- $size := dict "cluster" (dict "size" .Values.replicas) -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "trunkline.metadata" (list $ "broker" "") | nindent 2 }}
data:
  trunkline.yaml: |
    {{- mergeOverwrite (include "trunkline.config" . | fromYaml) $size .Values.config | toYaml | nindent 4 }}
