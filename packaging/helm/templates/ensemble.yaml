{{- $hosts := include "trunkline.ensembleHosts" . | fromJsonArray -}}
{{- if $hosts }}
{{- $name := printf "%s-zookeeper" (include "trunkline.name" .) }}
{{- $metadata := include "trunkline.metadata" (list $ "zookeeper" "-zookeeper") }}
{{- $labels := include "trunkline.labels" (list $ "zookeeper") -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- $metadata | nindent 2 }}
data:
  zoo.cfg: |
    dataDir=/data
    clientPort=2181
    tickTime=1000
    initLimit=20
    syncLimit=5
    maxSessionTimeout=60000
    autopurge.purgeInterval=1
    admin.enableServer=false
    # A member's own name may not resolve yet when it starts.
    quorumListenOnAllIPs=true
    {{- range $i, $host := $hosts }}
    server.{{ add1 $i }}={{ $host }}:2888:3888
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- $metadata | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # members are ready only after they have found each other
  selector:
    {{- $labels | nindent 4 }}
  ports:
    - {name: client, port: 2181, appProtocol: tcp}
    - {name: quorum, port: 2888, appProtocol: tcp}
    - {name: election, port: 3888, appProtocol: tcp}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- $metadata | nindent 2 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ len $hosts }}
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- $labels | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $labels | nindent 8 }}
    spec:
      {{- include "trunkline.pod" (list $ "zookeeper") | nindent 6 }}
      containers:
        - name: zookeeper
          image: {{ quote .Values.ensemble.image }}
          command:
            - bash
            - -ec
            - |
              expr "${POD_NAME##*-}" + 1 > /data/myid
              exec zkServer.sh start-foreground /config/zoo.cfg
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: JMXDISABLE, value: "true"}
            - {name: ZK_SERVER_HEAP, value: {{ quote .Values.ensemble.heapMiB }}}
            - {name: ZOO_LOG_DIR, value: /tmp}
            # A replaced member has a new address, so names are cached only briefly.
            - name: JVMFLAGS
              value: -Dsun.net.inetaddr.ttl=2 -Dzookeeper.fastleader.maxNotificationInterval=2000
          ports:
            - {name: client, containerPort: 2181}
            - {name: quorum, containerPort: 2888}
            - {name: election, containerPort: 3888}
          livenessProbe:
            tcpSocket: {port: client}
            periodSeconds: 10
            failureThreshold: 12
          readinessProbe:
            exec:
              command: [bash, -c, "exec 3<>/dev/tcp/127.0.0.1/2181 && printf srvr >&3 && grep -q ^Mode: <&3"]
            initialDelaySeconds: {{ .Values.readinessDelaySeconds }}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            {{- toYaml .Values.ensemble.resources | nindent 12 }}
          securityContext:
            {{- include "trunkline.containerSecurity" . | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    {{- include "trunkline.claims" .Values.ensemble.persistence | nindent 4 }}
---
{{ include "trunkline.disruptionBudget" (list $ "zookeeper" "-zookeeper") }}
---
# The ensemble has no TLS, and its members do not authenticate each other.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- $metadata | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- $labels | nindent 6 }}
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- $labels | nindent 14 }}
    - from:
        - podSelector:
            matchLabels:
              {{- include "trunkline.labels" (list $ "broker") | nindent 14 }}
      ports:
        - port: 2181
{{- end }}
