{{- /* Rules between values, with messages that a schema cannot give. This file renders no object. */ -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]*$" .Release.Name) }}
{{- fail "the name of the release must begin with a letter and have no dot, because Services are named after it" }}
{{- end }}

{{- if and .Values.zookeeper.servers .Values.etcd.servers }}
{{- fail "set zookeeper.servers or etcd.servers, not both" }}
{{- end }}

{{- $voters := int .Values.voters }}
{{- if and $voters (or .Values.zookeeper.servers .Values.etcd.servers) }}
{{- fail "a cluster has one metadata store; set voters or the servers of a store, not both" }}
{{- end }}
{{- if gt $voters (int .Values.replicas) }}
{{- fail (printf "each voter is a broker; set replicas to at least %d, or lower voters" $voters) }}
{{- end }}
{{- if dig "cluster" "voters" "" .Values.config }}
{{- fail "set voters instead of config.cluster.voters" }}
{{- end }}

{{- range $name, $store := pick .Values "zookeeper" "etcd" }}
{{- range $key, $value := $store }}
{{- if and $value (not $store.servers) }}
{{- fail (printf "%s.%s is for a given store; also set %s.servers" $name $key $name) }}
{{- end }}
{{- end }}
{{- if and $store.clientCertificate (not $store.tlsSecret) }}
{{- fail (printf "%s.clientCertificate needs %s.tlsSecret" $name $name) }}
{{- end }}
{{- if dig $name "servers" "" $.Values.config }}
{{- fail (printf "set %s.servers instead of config.%s.servers" $name $name) }}
{{- end }}
{{- end }}

{{- if ne (empty .Values.etcd.user) (empty .Values.etcd.passwordSecret) }}
{{- fail "etcd.user and etcd.passwordSecret need each other; set both or neither" }}
{{- end }}

{{- if and .Values.admin.password (or .Values.existingSecret (not .Values.admin.enabled)) }}
{{- fail "admin.password has no effect with existingSecret, or without admin.enabled; remove it" }}
{{- end }}

{{- if and (or .Values.tier.credentialsSecret .Values.tier.tlsSecret) (not (dig "tier" "url" "" .Values.config)) }}
{{- fail "the Secrets of tier are for a bucket; also set config.tier.url" }}
{{- end }}

{{- $provider := include "trunkline.kubernetesProvider" . | fromYaml }}
{{- if and $provider (dig "auth" "plugin" "" .Values.config) }}
{{- fail "a broker has one auth plugin; set sso.kubernetes.enabled or config.auth.plugin, not both" }}
{{- end }}
{{- if and $provider (eq $provider.audience $provider.issuer) }}
{{- fail "sso.kubernetes.audience must differ from the issuer, or clients would send tokens that also open the Kubernetes API" }}
{{- end }}
{{- range dig "auth" "oidc" list .Values.config }}
{{- if and $provider (or (eq .name $provider.name) (eq .issuer $provider.issuer)) }}
{{- fail "sso.kubernetes.enabled adds the provider k8s; remove the provider with its name or issuer from config.auth.oidc" }}
{{- end }}
{{- end }}

{{- if and .Values.external.enabled (not .Values.external.domain) }}
{{- fail "external.enabled needs external.domain, below which each broker has its name" }}
{{- end }}

{{- range $key, $_ := pick .Values.config "data" "listen" "http" "advertise" "broker_id" }}
{{- fail (printf "the chart sets %s; remove it from config" $key) }}
{{- end }}
{{- if and (hasKey .Values.config "kafka") (not (kindIs "map" .Values.config.kafka)) }}
{{- fail "config.kafka must contain options, such as follower_fetch" }}
{{- end }}
{{- range $key, $_ := pick (.Values.config.kafka | default dict) "listen" "advertise" }}
{{- fail (printf "the chart sets kafka.%s; remove it from config" $key) }}
{{- end }}

{{- if .Values.zoneAsRack }}
{{- if .Values.config.rack }}
{{- fail "set zoneAsRack or config.rack, not both" }}
{{- end }}
{{- if semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version }}
{{- fail (printf "zoneAsRack needs Kubernetes 1.35, and this is %s; see docs/reference/containers.md#racks" .Capabilities.KubeVersion.Version) }}
{{- end }}
{{- end }}

{{- /* New members have no data, and could outvote the old ones. */ -}}
{{- $members := include "trunkline.ensembleHosts" . | fromJsonArray | len }}
{{- $installed := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-zookeeper" (include "trunkline.name" .)) }}
{{- $before := regexFindAll "(?m)^server\\." (dig "data" "zoo.cfg" "" $installed) -1 | len }}
{{- if and $members $before (ne $members $before) }}
{{- fail (printf "ensemble.replicas cannot change; set it to %d" $before) }}
{{- end }}
{{- if and $before (not $members) (not (has "--recover-metadata" .Values.extraArgs)) }}
{{- fail "the chart's ensemble has the metadata of this cluster; see docs/reference/containers.md for the move to another store" }}
{{- end }}

{{- $config := lookup "v1" "ConfigMap" .Release.Namespace (include "trunkline.name" .) | dig "data" "trunkline.yaml" "" | fromYaml }}
{{- $votersBefore := dig "cluster" "voters" list $config | len }}
{{- if and $config (not (has "--recover-metadata" .Values.extraArgs)) }}
{{- if ne (empty $voters) (empty $votersBefore) }}
{{- fail (printf "this would change the metadata store; set voters to %d, or see docs/reference/containers.md for the move to another store" $votersBefore) }}
{{- end }}
{{- if le (mul 2 .Values.replicas) $votersBefore }}
{{- fail (printf "the %d voters would lose their majority; see docs/reference/containers.md for how to remove voters" $votersBefore) }}
{{- end }}
{{- end }}

{{- include "trunkline.checkRisks" . }}
