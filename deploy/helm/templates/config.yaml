{{- $seeds := list }}
{{- $brokers := list }}
{{- range until (min .Values.replicas 5 | int) }}
{{- $host := printf "%s-%d.%s" (include "trunkline.name" $) (add1 .) (include "trunkline.domain" $) }}
{{- $seeds = append $seeds $host }}
{{- $brokers = append $brokers (print $host ":7400") }}
{{- end }}
apiVersion: v1
kind: ConfigMap
{{ include "trunkline.metadata" (list . "-config") }}
data:
  trunkline.yaml: |
    {{- include "trunkline.config" . | nindent 4 }}
    seeds: {{ toJson $seeds }}
---
apiVersion: v1
kind: ConfigMap
{{ include "trunkline.metadata" (list . "-context") }}
data:
  context.json: |
    {{ dict "brokers" $brokers "ca" "ca.crt" "token_file" "token" | toJson }}
{{- if not .Values.auth.existingSecret }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace (include "trunkline.operatorSecret" .) }}
---
apiVersion: v1
kind: Secret
{{ include "trunkline.metadata" (list . "-operator") }}
data:
  token: {{ dig "data" "token" (randAlphaNum 43 | b64enc) $existing }}
{{- end }}
