# docs/guides/kubernetes.md has the steps to install, update, grow and shrink a cluster.

# No image is published. Build it with "make image", and push it to your registry.
image:
  repository: trunkline
  tag: latest # use a new tag for each build, or an upgrade changes nothing
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Number of brokers. With three or more, topics get three replicas. Drain a broker before you scale down.
replicas: 3

# The volume of each broker. Kubernetes rejects later changes here, so resize the PersistentVolumeClaims instead.
persistence:
  size: 20Gi
  storageClass: "" # empty: the default class

# The server sizes its buffers from the memory limit. The page cache also counts against that limit.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

# Additional configuration options, as in conf/trunkline-full.yaml. A change causes a rolling restart.
# They go into a ConfigMap, so the chart refuses passwords, tokens and keys here.
config: {}

# The first administrator. Turning it off needs anonymous in config.insecure.
admin:
  enabled: true
  name: admin
  password: "" # generated if empty; used only by the first installation

# A Secret with the keys cluster-secret, admin-password and, for the chart's own ensemble, zookeeper-digest.
# If empty, the chart generates the Secret. Set it if you deploy the output of "helm template", as Argo CD does.
existingSecret: ""

# Logins with tokens; see docs/guides/sso.md. List your company's providers in config.auth.oidc, and set
# config.auth.console_url to the address of the console.
sso:
  secretName: "" # a Secret with the files of those providers, such as client_secret_file; mounted at /etc/trunkline/sso
  kubernetes:
    enabled: false # adds the provider k8s, which accepts the service account tokens of this cluster
    # As shown by "kubectl get --raw /.well-known/openid-configuration". Managed clusters have their own URLs.
    issuer: "" # empty: https://kubernetes.default.svc.CLUSTERDOMAIN
    audience: trunkline

tls:
  secretName: "" # a Secret with tls.crt, tls.key and ca.crt; empty: no TLS, and the chart accepts the risk plaintext

kafka:
  enabled: true # port 9092

# One load balancer for each broker, for clients outside Kubernetes. Kafka clients use its port 9094.
# Most clouds make them public, so they need tls.secretName and the administrator, or else sourceRanges.
external:
  enabled: false
  domain: "" # POD.DOMAIN must resolve to the balancer of that pod
  annotations: {}
  sourceRanges: []

# Number of brokers that store the metadata themselves: 1, 3 or 5. They are the pods with the lowest numbers.
# Use 3 for a new cluster. To change the store of an existing cluster, see docs/reference/containers.md.
voters: 0

# A separate metadata store. If you set no voters and list no servers, the chart starts its own ZooKeeper ensemble.
# A store that you list needs credentials, or open-metadata in config.insecure.
zookeeper:
  servers: [] # HOST:PORT each
  digestSecret: "" # a Secret whose key digest is USER:PASSWORD
  tlsSecret: "" # a Secret with ca.crt
  clientCertificate: false # whether tlsSecret also has tls.crt and tls.key
etcd:
  servers: []
  user: ""
  passwordSecret: "" # a Secret with the key password
  tlsSecret: ""
  clientCertificate: false

# Secrets for the S3 bucket in config.tier.url. To use the role of serviceAccountName instead,
# set config.tier.machine_credentials.
tier:
  credentialsSecret: "" # a Secret with the keys access-key and secret-key
  tlsSecret: "" # a Secret with ca.crt; if empty, the public CA certificates are used

# The chart's own ZooKeeper.
ensemble:
  image: zookeeper:3.9 # CRI-O may need the full name, with the registry
  replicas: 3 # cannot change later
  heapMiB: 512
  persistence:
    size: 5Gi
    storageClass: ""
  resources:
    requests: {cpu: 100m, memory: 768Mi}
    limits: {memory: 768Mi}

monitoring:
  enabled: false # a ServiceMonitor for the Prometheus Operator
  tokenSecret: "" # a Secret whose key token authenticates Prometheus; defaults to NAME-metrics
  labels: {} # the labels by which your Prometheus selects monitors and rules
  rules: "" # true: a PrometheusRule with the included alerts; or the text of your own rules
  dashboard: "" # true: a ConfigMap for Grafana with the included dashboard; or the JSON of your own dashboard

# Pod anti-affinity. With required, two brokers never share a node, nor do two ZooKeeper servers.
# With preferred, the chart also runs on a single node.
spread: preferred
# Whether each broker's rack is the zone of its node. It needs Kubernetes 1.35, which copies that label to the pod.
zoneAsRack: false
nodeSelector: {}
tolerations: []
priorityClassName: ""

# A new pod is not ready before this time, so a rolling update waits until clients have dropped its old address.
# Kubernetes can ignore minReadySeconds for pods that start in parallel.
readinessDelaySeconds: 30
clusterDomain: cluster.local

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# Additional settings for the broker pods.
podAnnotations: {}
podLabels: {}
serviceAccountName: ""
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
