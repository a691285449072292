{{- if .Values.definitions }}
{{- $name := include "trunkline.name" . }}
apiVersion: v1
kind: ConfigMap
{{ include "trunkline.metadata" (list . "-definitions") }}
data:
  definitions.yaml: |
    {{- toYaml .Values.definitions | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
{{ include "trunkline.metadata" (list . "-apply") }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  backoffLimit: 2
  ttlSecondsAfterFinished: 86400
  template:
    {{- include "trunkline.jobMetadata" . | nindent 4 }}
    spec:
      {{- include "trunkline.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      restartPolicy: Never
      initContainers:
        # A topic's default number of replicas depends on the brokers that have registered.
        {{- range until (min .Values.replicas 3 | int) }}
        - name: wait-{{ add1 . }}
          args: [broker, probe, --synced, --wait=15m, "--admin=https://{{ $name }}-{{ add1 . }}.{{ include "trunkline.domain" $ }}:7402"]
          {{- include "trunkline.tool" $ | nindent 10 }}
        {{- end }}
      containers:
        - name: apply
          args: [apply, /etc/trunkline/definitions.yaml, "--unless-standby=https://{{ $name }}-1.{{ include "trunkline.domain" . }}:7402"]
          {{- include "trunkline.tool" . | nindent 10 }}
            - {name: definitions, mountPath: /etc/trunkline/definitions.yaml, subPath: definitions.yaml, readOnly: true}
            {{- range $i, $secret := .Values.definitionSecrets }}
            - {name: secret-{{ $i }}, mountPath: /etc/trunkline/secrets/{{ $secret }}, readOnly: true}
            {{- end }}
      volumes:
        {{- include "trunkline.operatorVolume" (list . false) | nindent 8 }}
        - name: definitions
          configMap: {name: {{ $name }}-definitions}
        {{- range $i, $secret := .Values.definitionSecrets }}
        - name: secret-{{ $i }}
          secret: {secretName: {{ $secret }}, defaultMode: 0440}
        {{- end }}
{{- end }}
