{{- if eq .Values.tls.mode "cert-manager" -}}
{{- $name := include "quorate.name" . -}}
{{- $settings := .Values.tls.certManager -}}
{{- $issuer := $settings.issuerRef | default (dict "name" $name) | toJson -}}
{{- if not $settings.issuerRef -}}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  {{- include "quorate.metadata" . | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-ca
  {{- include "quorate.metadata" . | nindent 2 }}
spec:
  secretName: {{ $name }}-ca
  isCA: true
  commonName: {{ $name }}-ca
  duration: 87600h
  # With a new key, members would refuse each other's certificates until all are reissued.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}
  {{- include "quorate.metadata" . | nindent 2 }}
spec:
  ca: {secretName: {{ $name }}-ca}
---
{{ end -}}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-server
  {{- include "quorate.metadata" . | nindent 2 }}
spec:
  secretName: {{ include "quorate.serverSecret" . | quote }}
  commonName: {{ $name }}-server
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256}
  dnsNames:
    {{- range include "quorate.dnsNames" . | splitList "," }}
    - {{ . }}
    {{- end }}
    - localhost
    {{- range $settings.extraDnsNames }}
    - {{ quote . }}
    {{- end }}
  ipAddresses:
    - 127.0.0.1
    {{- range $settings.extraIpAddresses }}
    - {{ quote . }}
    {{- end }}
  issuerRef: {{ $issuer }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-client
  {{- include "quorate.metadata" . | nindent 2 }}
spec:
  secretName: {{ include "quorate.clientSecret" . | quote }}
  # With authentication enabled, this is the name of the user.
  commonName: root
  # A certificate with `server auth`, or without any extended usage, could be mistaken for that of a member.
  usages: [digital signature, client auth]
  privateKey: {algorithm: ECDSA, size: 256}
  issuerRef: {{ $issuer }}
{{- end }}
