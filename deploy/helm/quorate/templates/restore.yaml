{{- if and (eq .Values.restore.step "run") (not .Values.restore.fromPod) -}}
{{- $name := include "quorate.name" . -}}
{{- $restore := .Values.restore -}}
{{- /* The context of the templates in _backup.tpl, with the source as the location of backups. */ -}}
{{- $source := dict "Values" (deepCopy .Values) "Release" .Release "Chart" .Chart -}}
{{- if or $restore.fromUrl $restore.fromClaim -}}
{{- $_ := set $source.Values.backup.bucket "url" $restore.fromUrl -}}
{{- $_ := set $source.Values.backup.volume "existingClaim" $restore.fromClaim -}}
{{- end -}}
# The StatefulSet uses this claim for its first member, because it has the name that the StatefulSet would give it.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-0
  {{- include "quorate.metadata" . | nindent 2 }}
    app.kubernetes.io/component: member
  annotations: {{- include "quorate.keep" . | nindent 4 }}
spec: {{- include "quorate.claim" .Values.storage | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore
  {{- include "quorate.metadata" . | nindent 2 }}
spec:
  # For evictions and long outages of the bucket. Each attempt retries its requests for minutes.
  backoffLimit: 4
  template:
    metadata:
      labels:
        {{- include "quorate.releaseLabels" . | nindent 8 }}
        app.kubernetes.io/component: restore
    spec:
      restartPolicy: Never
      # The volume may be bound to the node or zone of this pod, so it has to run where a member can.
      {{- include "quorate.nodes" . | nindent 6 }}
      {{- with .Values.scheduling.nodeAffinity }}
      affinity:
        nodeAffinity: {{- toYaml . | nindent 10 }}
      {{- end }}
      {{- include "quorate.backup.pod" $source | nindent 6 }}
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $name }}-0}
        {{- with $restore.identitySecret }}
        - name: identity
          secret: {secretName: {{ quote . }}}
        {{- end }}
      containers:
        - name: restore
          command: [quoratectl, backup, restore]
          args:
            - {{ include "quorate.backup.location" $source | quote }}
            {{- include "quorate.identityFlags" (dict "root" . "pod" (printf "%s-0" $name)) | nindent 12 }}
            {{- if $restore.identitySecret }}
            - --identity=/etc/quorate/identity/backup.key
            {{- end }}
            {{- with $restore.time }}
            - {{ printf "--time=%s" . | quote }}
            {{- end }}
            {{- with $restore.history }}
            - --history={{ . }}
            {{- end }}
            {{- range $restore.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env: {{- include "quorate.backup.env" . | nindent 12 }}
          {{- include "quorate.backup.container" $source | nindent 10 }}
            - {name: data, mountPath: /var/lib/quorate}
            {{- if $restore.identitySecret }}
            - {name: identity, mountPath: /etc/quorate/identity, readOnly: true}
            {{- end }}
{{- end }}
