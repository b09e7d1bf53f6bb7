{{- if not .Values.existingSecret }}
{{- $stored := lookup "v1" "Secret" .Release.Namespace (include "trunkline.name" .) | dig "data" dict }}
{{- $new := dict "cluster-secret" (randAlphaNum 43) "zookeeper-digest" (printf "trunkline:%s" (randAlphaNum 32)) }}
{{- if .Values.admin.enabled }}
{{- $_ := set $new "admin-password" (.Values.admin.password | default (randAlphaNum 24)) }}
{{- end }}
{{- range $key, $value := $new }}
{{- $_ := set $new $key (b64enc $value) }}
{{- end -}}
apiVersion: v1
kind: Secret
metadata:
  {{- include "trunkline.metadata" (list $ "broker" "") | nindent 2 }}
  annotations:
    # The volumes outlive the release, and their cluster needs these secrets.
    helm.sh/resource-policy: keep
data:
  {{- merge $stored $new | toYaml | nindent 2 }}
{{- end }}
