{{- $name := include "trunkline.name" . }}
{{- $native := include "trunkline.ports" (list "native" (dict "protocol" "native" "port" 7400) true) }}
apiVersion: v1
kind: Service
{{ include "trunkline.metadata" (list . "-brokers") }}
spec:
  clusterIP: None
  # Brokers must find each other in order to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "trunkline.selector" . | nindent 4 }}
  ports:
    {{- $native | nindent 4 }}
    - {name: raft, port: 7401, protocol: TCP}
---
apiVersion: v1
kind: Service
{{ include "trunkline.metadata" (list . "") }}
spec:
  selector:
    {{- include "trunkline.selector" . | nindent 4 }}
  ports:
    {{- $native | nindent 4 }}
    - {name: admin, port: 7402, protocol: TCP, appProtocol: https}
    {{- range $key, $l := .Values.listeners }}
    {{- if not $l.external }}
    {{- include "trunkline.ports" (list $key $l true) | nindent 4 }}
    {{- end }}
    {{- end }}

{{- /* Native and Kafka clients connect to particular brokers, so those listeners also get a Service for each. */}}
{{- $shared := list }}
{{- $direct := list }}
{{- range $key, $l := .Values.listeners }}
{{- if $l.external }}
{{- $ports := include "trunkline.ports" (list $key $l $.Values.external.udp) | fromYamlArray }}
{{- $shared = concat $shared $ports }}
{{- if has $l.protocol (list "native" "kafka") }}{{ $direct = concat $direct $ports }}{{ end }}
{{- end }}
{{- end }}
{{- range $broker := until (add1 .Values.replicas | int) }}
{{- $suffix := eq $broker 0 | ternary "" (printf "-%d" $broker) }}
{{- with eq $broker 0 | ternary $shared $direct }}
---
apiVersion: v1
kind: Service
{{ include "trunkline.metadata" (list $ (print $suffix "-external")) }}
  annotations:
    external-dns.alpha.kubernetes.io/hostname: {{ $name }}{{ $suffix }}.{{ $.Values.external.domain }}
    {{- with $.Values.external.annotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  type: {{ $.Values.external.type }}
  {{- if eq $.Values.external.type "LoadBalancer" }}
  # The audit log and the limits per address need the clients' own addresses.
  externalTrafficPolicy: Local
  {{- with $.Values.external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- end }}
  ports: {{ toJson . }}
  selector:
    {{- include "trunkline.selector" $ | nindent 4 }}
  {{- if $broker }}
    statefulset.kubernetes.io/pod-name: {{ $name }}{{ $suffix }}
  # A broker can lead some partitions while it is catching up on others.
  publishNotReadyAddresses: true
  {{- end }}
{{- end }}
{{- end }}
