{{- /* Surplus brokers hand over their replicas before the StatefulSet shrinks. */}}
{{- $name := include "trunkline.name" . }}
{{- define "trunkline.scaleHook" -}}
{{ include "trunkline.metadata" (list . "-scale") }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
apiVersion: v1
kind: ServiceAccount
{{ include "trunkline.scaleHook" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "trunkline.scaleHook" . }}
rules:
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [delete]
    # Only those of surplus brokers. The list ends above the maximum of replicas, because an empty one would allow all.
    resourceNames: [{{ range untilStep (add1 .Values.replicas | int) 66 1 }}data-{{ $name }}-{{ . }}, {{ end }}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "trunkline.scaleHook" . }}
    helm.sh/hook-weight: "1"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-scale}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-scale, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: batch/v1
kind: Job
{{ include "trunkline.scaleHook" . }}
    helm.sh/hook-weight: "2"
spec:
  backoffLimit: 1
  template:
    {{- include "trunkline.jobMetadata" . | nindent 4 }}
    spec:
      {{- include "trunkline.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}-scale
      restartPolicy: Never
      containers:
        - name: scale
          args:
            - kubernetes-scale
            - {{ .Values.replicas | quote }}
            - --statefulset={{ $name }}
            - --selector=app.kubernetes.io/name=trunkline,app.kubernetes.io/instance={{ .Release.Name }}
          {{- include "trunkline.tool" . | nindent 10 }}
      volumes:
        # The files are optional, because this upgrade may be what creates them.
        {{- include "trunkline.operatorVolume" (list . true) | nindent 8 }}
