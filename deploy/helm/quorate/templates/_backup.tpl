{{/* Where backups are, as quoratectl sees it. */}}
{{- define "quorate.backup.location" -}}
{{- .Values.backup.bucket.url | default "/backup" -}}
{{- end }}

{{/* The variables for that location, with which the backup and the restore begin their `env`. */}}
{{- define "quorate.backup.env" -}}
# Snapshots are verified here, and the root file system is read-only.
- {name: TMPDIR, value: /scratch}
{{- with .Values.backup.bucket }}
{{- with .region }}
- {name: AWS_REGION, value: {{ quote . }}}
{{- end }}
{{- with .endpoint }}
- {name: AWS_ENDPOINT_URL, value: {{ quote . }}}
{{- end }}
{{- if .caConfigMap }}
- {name: AWS_CA_BUNDLE, value: /etc/quorate/bucket/ca.crt}
{{- end }}
{{- if .credentialsSecret }}
# If the secret lacks a key, fail instead of using the role of the node.
- {name: AWS_EC2_METADATA_DISABLED, value: "true"}
{{- end }}
{{- end }}
{{- with .Values.backup.extraEnv }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The fields that the containers of the backup and the restore share. It ends inside `volumeMounts`. */}}
{{- define "quorate.backup.container" -}}
{{ include "quorate.container" . }}
{{- with .Values.backup }}
{{- with .bucket.credentialsSecret }}
envFrom:
  - secretRef: {name: {{ quote . }}}
{{- end }}
{{- with .resources }}
resources: {{- toYaml . | nindent 2 }}
{{- end }}
volumeMounts:
  - {name: scratch, mountPath: /scratch}
  {{- if not .bucket.url }}
  - {name: backup, mountPath: /backup}
  {{- end }}
  {{- if .bucket.caConfigMap }}
  - {name: bucket-ca, mountPath: /etc/quorate/bucket, readOnly: true}
  {{- end }}
  {{- with .extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The fields that their pods share. It ends inside `volumes`. */}}
{{- define "quorate.backup.pod" -}}
{{ include "quorate.pod" . }}
{{- $claim := printf "%s-backup" (include "quorate.name" .) }}
{{- with .Values.backup }}
{{- with .serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
volumes:
  - {name: scratch, emptyDir: {}}
  {{- if not .bucket.url }}
  - name: backup
    persistentVolumeClaim: {claimName: {{ .volume.existingClaim | default $claim | quote }}}
  {{- end }}
  {{- with .bucket.caConfigMap }}
  - name: bucket-ca
    configMap: {name: {{ quote . }}}
  {{- end }}
  {{- with .extraVolumes }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The pod template of the Deployment or the CronJob. */}}
{{- define "quorate.backup.template" -}}
{{- $name := include "quorate.name" . -}}
{{- $s := include "quorate.secure" . -}}
{{- $backup := .Values.backup -}}
{{- $endpoints := list -}}
{{- range until (int .Values.members) -}}
{{- $endpoints = append $endpoints (printf "http%s://%s-%d.%s:%d" $s $name . $name (int $.Values.etcd.port)) -}}
{{- end -}}
metadata:
  labels:
    {{- include "quorate.releaseLabels" . | nindent 4 }}
    app.kubernetes.io/component: backup
spec:
  restartPolicy: {{ ternary "Always" "OnFailure" (eq $backup.mode "continuous") }}
  nodeSelector: {{ toJson ($backup.nodeSelector | default dict) }}
  tolerations: {{ toJson ($backup.tolerations | default list) }}
  {{- include "quorate.backup.pod" . | nindent 2 }}
    {{- if $s }}
    - name: tls
      secret: {secretName: {{ include "quorate.clientSecret" . | quote }}}
    {{- end }}
  containers:
    - name: backup
      command: [quoratectl, backup, run]
      args:
        - {{ printf "--dir=%s" (include "quorate.backup.location" .) | quote }}
        {{- if eq $backup.mode "continuous" }}
        - --continuous
        - --every={{ $backup.continuous.every }}
        - --retain={{ $backup.continuous.retain }}
        {{- with $backup.continuous.uploadInterval }}
        - --upload-interval={{ . }}
        {{- end }}
        - --listen-metrics=0.0.0.0:2381
        {{- else }}
        - --once
        - --keep={{ int $backup.periodic.keep }}
        {{- end }}
        {{- range $backup.encryptTo }}
        - --encrypt-to={{ . }}
        {{- end }}
        {{- range $backup.extraArgs }}
        - {{ quote . }}
        {{- end }}
      {{- if eq $backup.mode "continuous" }}
      ports:
        # Not `metrics`: deploy/kubernetes/prometheus.yaml takes every pod with that port for a member.
        - {name: backup-metrics, containerPort: 2381}
      # A new pod with a wrong secret or bucket must not replace one that works.
      readinessProbe:
        httpGet: {path: /readyz, port: backup-metrics}
        timeoutSeconds: 5
      livenessProbe:
        httpGet: {path: /livez, port: backup-metrics}
        timeoutSeconds: 5
        failureThreshold: 30
      {{- end }}
      env:
        {{- if eq $backup.mode "continuous" }}
        # All members, so that the uploader can choose one that still has the next entry.
        - {name: QUORATECTL_ENDPOINTS, value: {{ join "," $endpoints | quote }}}
        {{- else }}
        - {name: QUORATECTL_ENDPOINTS, value: "http{{ $s }}://{{ $name }}-client:{{ int .Values.etcd.port }}"}
        {{- end }}
        {{- if $s }}
        {{- include "quorate.tlsEnv" . | nindent 8 }}
        {{- end }}
        {{- include "quorate.backup.env" . | nindent 8 }}
      {{- include "quorate.backup.container" . | nindent 6 }}
        {{- if $s }}
        - {name: tls, mountPath: /etc/quorate/tls, readOnly: true}
        {{- end }}
{{- end }}
