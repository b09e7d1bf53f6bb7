{{- $size := dict "cluster" (dict "size" .Values.replicas) -}}
{{- $own := include "trunkline.config" . | fromYaml -}}
{{- $config := mergeOverwrite (deepCopy $own) $size (deepCopy .Values.config) -}}
{{- with dig "auth" "oidc" nil $own -}}
{{- /* The merge has replaced this list, which includes config.auth.oidc. */ -}}
{{- $_ := set $config.auth "oidc" . -}}
{{- end -}}
{{- with include "trunkline.insecure" . | fromJsonArray -}}
{{- $_ := set $config "insecure" . -}}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "trunkline.metadata" (list $ "broker" "") | nindent 2 }}
data:
  trunkline.yaml: |
    {{- toYaml $config | nindent 4 }}
