{{- $backup := .Values.backup -}}
{{- $verify := $backup.verify | default dict -}}
{{- if and $verify.schedule (ne $backup.mode "none") (eq .Values.restore.step "none") -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "quorate.name" . }}-verify
  {{- include "quorate.metadata" . | nindent 2 }}
spec:
  schedule: {{ quote $verify.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1
      # A run that hangs must not prevent the next one.
      activeDeadlineSeconds: 43200
      template:
        metadata:
          labels:
            {{- include "quorate.releaseLabels" . | nindent 12 }}
            app.kubernetes.io/component: verify
        spec:
          restartPolicy: Never
          nodeSelector: {{ toJson ($backup.nodeSelector | default dict) }}
          tolerations: {{ toJson ($backup.tolerations | default list) }}
          {{- if and (eq $backup.mode "continuous") (not $backup.bucket.url) }}
          # Only the uploader's node can mount the volume.
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels:
                      {{- include "quorate.releaseLabels" . | nindent 22 }}
                      app.kubernetes.io/component: backup
          {{- end }}
          {{- include "quorate.backup.pod" . | nindent 10 }}
            {{- with $verify.identitySecret }}
            - name: identity
              secret: {secretName: {{ quote . }}}
            {{- end }}
          containers:
            - name: verify
              command: [quoratectl, backup, verify]
              args:
                - {{ include "quorate.backup.location" . | quote }}
                {{- if $verify.identitySecret }}
                - --identity=/etc/quorate/identity/backup.key
                {{- end }}
                {{- range $verify.extraArgs }}
                - {{ quote . }}
                {{- end }}
              env: {{- include "quorate.backup.env" . | nindent 16 }}
              {{- include "quorate.backup.container" . | nindent 14 }}
                {{- if $verify.identitySecret }}
                - {name: identity, mountPath: /etc/quorate/identity, readOnly: true}
                {{- end }}
{{- end }}
