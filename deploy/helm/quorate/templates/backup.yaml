{{- $name := include "quorate.name" . -}}
{{- $backup := .Values.backup -}}
{{- if and (ne $backup.mode "none") (not $backup.bucket.url) (not $backup.volume.existingClaim) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backup
  {{- include "quorate.metadata" . | nindent 2 }}
  annotations: {{- include "quorate.keep" . | nindent 4 }}
spec: {{- include "quorate.claim" $backup.volume | nindent 2 }}
{{- end }}
{{- /* Backups stop during a restore, which needs their volume. */ -}}
{{- if and (eq $backup.mode "continuous") (eq .Values.restore.step "none") }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-backup
  {{- include "quorate.metadata" . | nindent 2 }}
spec:
  replicas: 1
  # Only one node can mount the volume. Two uploaders may share a bucket, which avoids a gap during an upgrade.
  strategy: {type: {{ if $backup.bucket.url }}RollingUpdate{{ else }}Recreate{{ end }}}
  selector:
    matchLabels:
      {{- include "quorate.releaseLabels" . | nindent 6 }}
      app.kubernetes.io/component: backup
  template: {{- include "quorate.backup.template" . | nindent 4 }}
{{- else if and (eq $backup.mode "periodic") (eq .Values.restore.step "none") }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  {{- include "quorate.metadata" . | nindent 2 }}
spec:
  schedule: {{ quote $backup.periodic.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: {{ int $backup.periodic.activeDeadlineSeconds }}
      template: {{- include "quorate.backup.template" . | nindent 8 }}
{{- end }}
