{{- if eq .Values.restore.step "run" -}}
{{- $name := include "quorate.name" . -}}
{{- $restore := .Values.restore -}}
# The StatefulSet uses this claim for its first member, because it has the name that the StatefulSet would give it.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-0
  {{- include "quorate.metadata" . | nindent 2 }}
    app.kubernetes.io/component: member
  annotations:
    helm.sh/resource-policy: keep
spec: {{- include "quorate.claim" .Values.storage | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore
  {{- include "quorate.metadata" . | nindent 2 }}
spec:
  # A wrong key or time fails again, and the log of one pod is easier to find.
  backoffLimit: 0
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
      {{- include "quorate.backup.pod" . | nindent 6 }}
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
            - {{ include "quorate.backup.location" . | quote }}
            {{- include "quorate.identityFlags" (dict "root" . "pod" (printf "%s-0" $name)) | nindent 12 }}
            {{- if $restore.identitySecret }}
            - --identity=/etc/quorate/identity/backup.key
            {{- end }}
            {{- with $restore.time }}
            - {{ printf "--time=%s" . | quote }}
            {{- end }}
            {{- range $restore.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env: {{- include "quorate.backup.env" . | nindent 12 }}
          {{- include "quorate.backup.container" . | nindent 10 }}
            - {name: data, mountPath: /var/lib/quorate}
            {{- if $restore.identitySecret }}
            - {name: identity, mountPath: /etc/quorate/identity, readOnly: true}
            {{- end }}
{{- end }}
