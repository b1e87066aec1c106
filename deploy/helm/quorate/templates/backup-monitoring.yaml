{{- /* Gives the alerts of deploy/alerts.yaml the metrics of this release's backup, and reports their absence. */ -}}
{{- $name := printf "%s-backup" (include "quorate.name" .) -}}
{{- $monitoring := .Values.monitoring -}}
{{- $mode := .Values.backup.mode -}}
{{- if and $monitoring.podMonitor.enabled (ne $mode "none") (eq .Values.restore.step "none") }}
{{- $job := printf "%s/%s" .Release.Namespace $name }}
{{- if eq $mode "continuous" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  {{- include "quorate.metadata" . | nindent 2 }}
    {{- with $monitoring.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "quorate.releaseLabels" . | nindent 6 }}
      app.kubernetes.io/component: backup
  podMetricsEndpoints:
    - port: backup-metrics
      interval: {{ $monitoring.podMonitor.interval }}
      relabelings:
        # Not job="quorate", which the alerts count as members.
        - {action: replace, targetLabel: job, replacement: {{ quote $job }}}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  {{- include "quorate.metadata" . | nindent 2 }}
    {{- with $monitoring.prometheusRule.labels | default $monitoring.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    - name: {{ $name }}
      rules:
        {{- if eq $mode "periodic" }}
        {{- $cronJob := printf "{namespace=%q,cronjob=%q}" .Release.Namespace $name }}
        # A job exits too soon to be scraped. Until the first one succeeds, the age is that of the CronJob.
        - record: quorate_backup_last_success_timestamp_seconds
          expr: |
            max by (namespace) (kube_cronjob_status_last_successful_time{{ $cronJob }})
            or max by (namespace) (kube_cronjob_created{{ $cronJob }})
          labels: {job: {{ quote $job }}, instance: {{ quote $name }}}
        {{- end }}
        {{- if (.Values.backup.verify | default dict).schedule }}
        {{- $cronJob := printf "{namespace=%q,cronjob=\"%s-verify\"}" .Release.Namespace (include "quorate.name" .) }}
        - record: quorate_backup_verify_last_success_timestamp_seconds
          expr: |
            max by (namespace) (kube_cronjob_status_last_successful_time{{ $cronJob }})
            or max by (namespace) (kube_cronjob_created{{ $cronJob }})
          labels: {job: {{ quote $job }}, instance: {{ quote $name }}}
        # 1 if the last job has ended without a success.
        - record: quorate_backup_verify_failures
          expr: |
            max by (namespace) (kube_cronjob_status_last_schedule_time{{ $cronJob }})
            > bool on (namespace) quorate_backup_verify_last_success_timestamp_seconds{job={{ quote $job }}}
            unless on (namespace) kube_cronjob_status_active{{ $cronJob }} > 0
          labels: {job: {{ quote $job }}, instance: {{ quote $name }}}
        {{- end }}
        {{- $labels := printf "{namespace=%q,job=%q}" .Release.Namespace $job }}
        - alert: QuorateBackupMissing
          expr: absent(quorate_backup_last_success_timestamp_seconds{{ $labels }})
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "There are no metrics of the backup {{ $job }}."
            {{- if eq $mode "continuous" }}
            action: "Check that its pod runs: kubectl --namespace={{ .Release.Namespace }} logs deployment/{{ $name }}"
            {{- else }}
            action: "Check that the CronJob exists, and that Prometheus scrapes kube-state-metrics."
            {{- end }}
{{- end }}
