{{- $name := include "trunkline.name" . }}
{{- if and .Values.tls.existingSecret .Values.tls.issuerRef }}
{{- fail "set either tls.existingSecret or tls.issuerRef" }}
{{- end }}
{{- if not .Values.tls.existingSecret }}
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "trunkline.metadata" (list . "") }}
spec:
  secretName: {{ include "trunkline.tlsSecret" . }}
  issuerRef: {{ .Values.tls.issuerRef | default (dict "kind" "Issuer" "name" (print $name "-ca")) | toJson }}
  commonName: {{ $name }}
  uris: ["trunkline://any-broker"]
  dnsNames:
    - "*.{{ include "trunkline.domain" . }}"
    - {{ include "trunkline.host" . }}
    - {{ $name }}.{{ .Release.Namespace }}.svc
    - {{ $name }}.{{ .Release.Namespace }}
    - {{ $name }}
    {{- with .Values.external.domain }}
    - "*.{{ . }}"
    {{- end }}
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  duration: 2160h
  # Brokers warn 30 days before a certificate expires.
  renewBefore: 1080h
{{- if not .Values.tls.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "trunkline.metadata" (list . "-self-signed") }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "trunkline.metadata" (list . "-ca") }}
spec:
  secretName: {{ $name }}-ca
  issuerRef: {kind: Issuer, name: {{ $name }}-self-signed}
  isCA: true
  commonName: {{ $name }} CA
  usages: [digital signature, cert sign, crl sign]
  # A renewed CA keeps its key, so that brokers and clients need not change at the same moment.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  duration: 87600h
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "trunkline.metadata" (list . "-ca") }}
spec:
  ca: {secretName: {{ $name }}-ca}
{{- end }}
{{- end }}
