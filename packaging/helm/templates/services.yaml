{{- $http := ternary "http" "https" (empty .Values.tls.secretName) -}}
# The first address for clients. Without appProtocol, a service mesh waits for the client's first bytes, while a NATS
# client waits for the server's.
apiVersion: v1
kind: Service
metadata:
  {{- include "trunkline.metadata" (list $ "clients" "") | nindent 2 }}
spec:
  selector:
    {{- include "trunkline.labels" (list $ "broker") | nindent 4 }}
  sessionAffinity: ClientIP # a login of the console is valid at one broker
  ports:
    - {name: client, port: 8765, appProtocol: tcp}
    - {name: http, port: 8766, appProtocol: {{ $http }} }
    {{- if .Values.kafka.enabled }}
    - {name: kafka, port: 9092, appProtocol: tcp}
    {{- end }}
---
# The name of each broker. The others must reach a broker before it is ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "trunkline.metadata" (list $ "broker" "-brokers") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "trunkline.labels" (list $ "broker") | nindent 4 }}
  ports:
    - {name: client, port: 8765, appProtocol: tcp}
    - {name: http, port: 8766, appProtocol: {{ $http }} }
    {{- if .Values.kafka.enabled }}
    - {name: kafka, port: 9092, appProtocol: tcp}
    {{- end }}
{{- if .Values.external.enabled }}
{{- range until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" (include "trunkline.name" $) . }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "trunkline.metadata" (list $ "external" (printf "-%d-external" .)) | nindent 2 }}
  annotations:
    external-dns.alpha.kubernetes.io/hostname: {{ $pod }}.{{ $.Values.external.domain }}
    {{- with $.Values.external.annotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true # a broker can lead partitions before it is ready
  {{- with $.Values.external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - {name: client, port: 8765, appProtocol: tcp}
    {{- if $.Values.kafka.enabled }}
    - {name: kafka, port: 9094, appProtocol: tcp}
    {{- end }}
{{- end }}
{{- end }}
