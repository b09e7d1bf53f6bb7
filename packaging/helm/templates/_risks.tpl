{{/*
Adds the single values below a value to a dictionary, by their dotted names, because the server reads nested and dotted
options alike. List entries have their index in the name. The argument is (list DICTIONARY NAME VALUE).
*/}}
{{- define "trunkline.flatten" -}}
{{- $all := index . 0 }}
{{- $name := index . 1 }}
{{- $value := index . 2 }}
{{- if or (kindIs "map" $value) (kindIs "slice" $value) }}
{{- range $key, $child := $value }}
{{- include "trunkline.flatten" (list $all (printf "%s.%v" $name $key | lower | trimPrefix ".") $child) }}
{{- end }}
{{- else }}
{{- $_ := set $all $name $value }}
{{- end }}
{{- end }}

{{/* The server's option insecure, as a JSON list. Without a certificate, the brokers serve their Kubernetes cluster unencrypted. */}}
{{- define "trunkline.insecure" -}}
{{- $risks := .Values.config.insecure | default list }}
{{- if not (kindIs "slice" $risks) }}
{{- $risks = toString $risks | nospace | splitList "," }}
{{- end }}
{{- if not (or .Values.tls.secretName (dig "tls" "cert_file" "" .Values.config)) }}
{{- $risks = append $risks "plaintext" | uniq }}
{{- end }}
{{- toJson $risks }}
{{- end }}

{{/* Refuses values that would expose the brokers or a secret. */}}
{{- define "trunkline.checkRisks" -}}
{{- $options := dict }}
{{- include "trunkline.flatten" (list $options "" .Values.config) }}

{{- /* These are the ways to pass a secret that the chart has a value for. */ -}}
{{- $instead := dict
  "auth.admin_password" "set admin.password or existingSecret"
  "cluster.secret" "set existingSecret"
  "tls.key" "set tls.secretName"
  "zookeeper.digest" "set zookeeper.digestSecret"
  "zookeeper.key" "set zookeeper.tlsSecret"
  "etcd.password" "set etcd.passwordSecret"
  "etcd.key" "set etcd.tlsSecret"
  "tier.access_key" "set tier.credentialsSecret"
  "tier.secret_key" "set tier.credentialsSecret" }}
{{- $secretField := `(password|passwd|secret|token|digest|(access|secret|private|api)_?key|(nkey|creds|key)_text)` }}
{{- range $name, $value := $options }}
{{- $hasLogin := regexMatch `://[^/\s,]+@|^[^/\s,:@]+:[^/\s,]+@` (toString $value) }}
{{- $isAddress := regexMatch `^(bridges|mirrors)\.\d+\.(nats|server|trunkline)$` $name }}
{{- $hasSecretField := regexMatch (print $secretField `"?\s*:\s*["\w]`) (toString $value) }}
{{- $isSecret := or (regexMatch (print $secretField "$") $name) (regexMatch `^(tls|zookeeper|etcd|schemas)\.key$` $name) $hasLogin }}
{{- $isSecret = or $isSecret (and $isAddress (contains "@" (toString $value))) }}
{{- $isSecret = or $isSecret (and $hasSecretField (has $name (list "bridges" "mirrors" "auth.oidc"))) }}
{{- if and $value $isSecret }}
{{- $fix := printf "set TRUNKLINE_%s from a Secret in extraEnv" ($name | upper | replace "." "_") }}
{{- if hasKey $instead $name }}
{{- $fix = get $instead $name }}
{{- else if hasPrefix "auth.oidc" $name }}
{{- $fix = "set sso.secretName, and name its file in an option such as client_secret_file" }}
{{- else if regexMatch "^(bridges|mirrors)" $name }}
{{- $fix = "mount a Secret with extraVolumes, and name its file in an option such as password_file" }}
{{- else if hasPrefix "plugins." $name }}
{{- $fix = "mount a Secret with extraVolumes, and name its file in the plugin's config_file" }}
{{- end }}
{{- fail (printf "config is not secret; %s instead of config.%s" $fix $name) }}
{{- end }}
{{- end }}

{{- $accepted := include "trunkline.insecure" . | fromJsonArray }}
{{- $isAnonymous := or (not (or .Values.admin.enabled (get $options "auth.admin"))) (get $options "auth.anonymous_user") }}
{{- $hasCertificate := or .Values.tls.secretName (get $options "tls.cert_file") }}
{{- $isPlain := or (not $hasCertificate) (eq (get $options "tls.allow_plain" | toString) "true") }}

{{- $isRestricted := not (empty .Values.external.sourceRanges) }}
{{- range .Values.external.sourceRanges }}
{{- $isRestricted = and $isRestricted (not (hasSuffix "/0" (trim .))) }}
{{- end }}
{{- if and .Values.external.enabled (or $isAnonymous $isPlain) (not $isRestricted) }}
{{- fail (print "load balancers are often public, so external.enabled needs TLS and logins for all clients; set tls.secretName and admin.enabled, "
  "without config.tls.allow_plain or config.auth.anonymous_user, or list your own networks in external.sourceRanges") }}
{{- end }}

{{- if and $isAnonymous (not (has "anonymous" $accepted)) }}
{{- fail (print "clients without a login could use the brokers; set admin.enabled and remove config.auth.anonymous_user, "
  "or accept the risk by listing anonymous in config.insecure") }}
{{- end }}
{{- if and $isPlain (not (has "plaintext" $accepted)) }}
{{- fail "config.tls.allow_plain admits clients without TLS; remove it, or accept the risk by listing plaintext in config.insecure" }}
{{- end }}

{{- $variables := list }}
{{- range .Values.extraEnv }}
{{- $variables = append $variables .name }}
{{- end }}
{{- $zookeeperLogin := or .Values.zookeeper.digestSecret (get $options "zookeeper.digest_file") (has "TRUNKLINE_ZOOKEEPER_DIGEST" $variables) }}
{{- $etcdLogin := or .Values.etcd.user .Values.etcd.clientCertificate (get $options "etcd.user") (get $options "etcd.cert_file") (has "TRUNKLINE_ETCD_USER" $variables) }}
{{- $isOpenStore := or (and .Values.zookeeper.servers (not $zookeeperLogin)) (and .Values.etcd.servers (not $etcdLogin)) }}
{{- if and $isOpenStore (not (has "open-metadata" $accepted)) }}
{{- fail (print "everybody who reaches the metadata store could change the users; set zookeeper.digestSecret, etcd.user or etcd.clientCertificate, "
  "or accept the risk by listing open-metadata in config.insecure") }}
{{- end }}
{{- end }}
