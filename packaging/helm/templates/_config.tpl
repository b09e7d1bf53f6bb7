{{/* The keys of the server that follow from the values. */}}
{{- define "trunkline.config" -}}
data: /var/lib/trunkline
listen: ":8765"
http: ":8766"
{{- if .Values.kafka.enabled }}
kafka:
  listen: [":9092"{{ if .Values.external.enabled }}, ":9094"{{ end }}]
{{- end }}
cluster:
  secret_file: /etc/trunkline/secret/cluster-secret
{{- if .Values.voters }}
  voters:
    {{- range until (int .Values.voters) }}
    - {{ include "trunkline.name" $ }}-{{ . }}.{{ include "trunkline.brokerDomain" $ }}:8765
    {{- end }}
{{- end }}
{{- if .Values.external.enabled }}
  no_advertise: true
{{- end }}
{{- if .Values.tls.secretName }}
  ca_file: /etc/trunkline/tls/ca.crt
tls:
  cert_file: /etc/trunkline/tls/tls.crt
  key_file: /etc/trunkline/tls/tls.key
{{- end }}
{{- $provider := include "trunkline.kubernetesProvider" . | fromYaml }}
{{- if or .Values.admin.enabled $provider }}
auth:
{{- end }}
{{- if $provider }}
  oidc: {{ append (dig "auth" "oidc" nil .Values.config | default list) $provider | toJson }}
{{- end }}
{{- if .Values.admin.enabled }}
  admin: {{ quote .Values.admin.name }}
  admin_password_file: /etc/trunkline/secret/admin-password
{{- end }}
{{- if or .Values.tier.credentialsSecret .Values.tier.tlsSecret }}
tier:
  {{- if .Values.tier.credentialsSecret }}
  access_key_file: /etc/trunkline/tier-login/access-key
  secret_key_file: /etc/trunkline/tier-login/secret-key
  {{- end }}
  {{- if .Values.tier.tlsSecret }}
  ca_file: /etc/trunkline/tier-tls/ca.crt
  {{- end }}
{{- end }}
{{- if .Values.etcd.servers }}
etcd:
  {{- include "trunkline.givenStore" .Values.etcd | nindent 2 }}
{{- else if .Values.zookeeper.servers }}
zookeeper:
  {{- include "trunkline.givenStore" .Values.zookeeper | nindent 2 }}
{{- else if not .Values.voters }}
zookeeper:
  digest_file: /etc/trunkline/secret/zookeeper-digest
  servers:
    {{- range include "trunkline.ensembleHosts" . | fromJsonArray }}
    - {{ . }}:2181
    {{- end }}
{{- end }}
{{- end }}

{{/*
The provider of service account tokens, or nothing. With jwks_url and without browser, a broker never contacts the
issuer, which may be outside the cluster and must not receive the pod's token.
*/}}
{{- define "trunkline.kubernetesProvider" -}}
{{- if ((.Values.sso).kubernetes).enabled -}}
name: k8s
issuer: {{ .Values.sso.kubernetes.issuer | default (print "https://kubernetes.default.svc." .Values.clusterDomain) | quote }}
audience: {{ .Values.sso.kubernetes.audience | default "trunkline" | quote }}
jwks_url: https://kubernetes.default.svc/openid/v1/jwks
browser: false
ca_file: /etc/trunkline/kubernetes/ca.crt
token_file: /etc/trunkline/kubernetes/token
{{- end }}
{{- end }}

{{/* The argument is the value "zookeeper" or "etcd". */}}
{{- define "trunkline.givenStore" -}}
servers: {{ toJson .servers }}
{{- if .digestSecret }}
digest_file: /etc/trunkline/store-login/digest
{{- end }}
{{- if .user }}
user: {{ quote .user }}
password_file: /etc/trunkline/store-login/password
{{- end }}
{{- if .tlsSecret }}
ca_file: /etc/trunkline/store-tls/ca.crt
{{- end }}
{{- if .clientCertificate }}
cert_file: /etc/trunkline/store-tls/tls.crt
key_file: /etc/trunkline/store-tls/tls.key
{{- end }}
{{- end }}

{{/* The Secrets of a broker, by their folders in /etc/trunkline. */}}
{{- define "trunkline.mountedSecrets" -}}
secret: {{ include "trunkline.secretName" . | quote }}
{{- with .Values.tls.secretName }}
tls: {{ quote . }}
{{- end }}
{{- with or .Values.zookeeper.digestSecret .Values.etcd.passwordSecret }}
store-login: {{ quote . }}
{{- end }}
{{- with or .Values.zookeeper.tlsSecret .Values.etcd.tlsSecret }}
store-tls: {{ quote . }}
{{- end }}
{{- with (.Values.sso).secretName }}
sso: {{ quote . }}
{{- end }}
{{- with .Values.tier.credentialsSecret }}
tier-login: {{ quote . }}
{{- end }}
{{- with .Values.tier.tlsSecret }}
tier-tls: {{ quote . }}
{{- end }}
{{- end }}
