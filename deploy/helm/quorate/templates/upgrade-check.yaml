{{- /*
Refuses an upgrade or a rollback that would take the majority. With podManagementPolicy Parallel, a StatefulSet replaces
a pod even while one with a lower number is not ready, and the disruption budget does not apply.

A rollback runs the hook of its target revision as it was rendered then. So the job gets only the desired state, and
asks the members for the current one. `lookup` returns nothing under `helm template`; then the job runs more often.
*/ -}}
{{- $name := include "quorate.name" . -}}
{{- $check := .Values.upgradeCheck | default dict -}}
{{- $step := .Values.restore.step -}}
{{- if include "quorate.check.enabled" . -}}
{{- $isStopped := eq (lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 1 | int) 0 -}}
{{- $kept := ternary (int .Values.members) 0 (eq $step "none") -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-upgrade-check
  {{- include "quorate.metadata" . | nindent 2 }}
  annotations:
    # An upgrade to restore.step=stop is meant to stop the members. A rollback to it is an accident.
    helm.sh/hook: pre-rollback{{ if not (or $isStopped (eq $step "stop")) }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # Less than Helm's default timeout, for an image that cannot be pulled.
  activeDeadlineSeconds: 270
  # `helm uninstall` does not delete a failed hook.
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      {{- $labels := set (include "quorate.releaseLabels" . | fromYaml) "app.kubernetes.io/component" "upgrade-check" }}
      labels: {{- merge $labels ($check.podLabels | default dict) | toYaml | nindent 8 }}
      annotations: {{ toJson ($check.podAnnotations | default dict) }}
    spec:
      restartPolicy: Never
      {{- include "quorate.pod" . | nindent 6 }}
      {{- include "quorate.nodes" . | nindent 6 }}
      {{- with .Values.scheduling.nodeAffinity }}
      affinity:
        nodeAffinity: {{- toYaml . | nindent 10 }}
      {{- end }}
      containers:
        - name: check
          {{- include "quorate.container" . | nindent 10 }}
          command: [quoratectl, member, check-rollout]
          args:
            {{- /* The parts of a duration add up. A rollout pauses for the readiness delay while all members serve. */}}
            - --stable-for={{ $check.stableFor | default "15s" }}{{ include "quorate.readinessDelay" . }}s
            - >-
              --hint=Helm's --no-hooks overrides this check. After a refused rollback, run: kubectl
              --namespace={{ .Release.Namespace }} delete secret --selector=owner=helm,name={{ .Release.Name }},status=pending-rollback
            {{- /* All pods that `members` permits, in the order of a rollout. */}}
            {{- range until 9 | reverse }}
            - --{{ ternary "restart" "stop" (lt . $kept) }}=http://{{ $name }}-{{ . }}.{{ $name }}:2381
            {{- end }}
          resources: {{ toJson ($check.resources | default dict) }}
          terminationMessagePolicy: FallbackToLogsOnError
{{- end }}
