replicas: 5
imagePullSecrets: [{name: registry}]
config:
  cluster: {balance: off}
  limits: {connections: 1000000}
  topics:
    defaults: {partitions: 6, retention.time: 30d}
admin: {name: root, password: 'a "long" one: $HOME'}
tls: {secretName: certificate}
external:
  enabled: true
  domain: mq.example.com
  annotations: {example.com/internal: "true"}
  sourceRanges: [10.0.0.0/8]
monitoring:
  enabled: true
  labels: {release: prometheus}
tolerations: [{key: dedicated, operator: Exists}]
priorityClassName: brokers
podAnnotations: {example.com/team: shop}
podLabels: {team: shop}
serviceAccountName: brokers
extraArgs: [--rack, north]
extraEnv: [{name: TRUNKLINE_LOG_LEVEL, value: warn}]
extraVolumes: [{name: backups, emptyDir: {}}]
extraVolumeMounts: [{name: backups, mountPath: /backups}]
