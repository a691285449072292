{{- $m := .Values.monitoring }}
{{- if $m.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "trunkline.metadata" (list . "") }}
    {{- with $m.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "trunkline.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: admin
      scheme: https
      tlsConfig:
        serverName: {{ include "trunkline.host" . }}
        ca:
          secret: {name: {{ include "trunkline.tlsSecret" . }}, key: ca.crt}
      {{- with $m.tokenSecret }}
      authorization:
        credentials: {name: {{ . }}, key: token}
      {{- end }}
      # A pod's address changes at each restart, but its series must continue.
      relabelings:
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- end }}
{{- if $m.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "trunkline.metadata" (list . "") }}
    {{- with $m.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- .Files.Get "monitoring/alerts.yaml" | required "the chart lacks its link to deploy/monitoring" | nindent 2 }}
{{- end }}
{{- if $m.dashboards }}
---
apiVersion: v1
kind: ConfigMap
{{ include "trunkline.metadata" (list . "-dashboards") }}
    grafana_dashboard: "1"
data:
  {{- range $path, $_ := .Files.Glob "monitoring/*.json" }}
  trunkline-{{ base $path }}: {{ $.Files.Get $path | toJson }}
  {{- end }}
{{- end }}
