{{- include "quorate.check" . -}}
{{- range $group := include "quorate.groups" . | fromYamlArray -}}
{{- with $ -}}
{{- $name := $group.name -}}
{{- $s := include "quorate.secure" . -}}
{{- $host := printf "$(POD_NAME).%s.%s.svc" $name .Release.Namespace -}}
{{- $port := int .Values.etcd.port -}}
{{- $scheduling := .Values.scheduling -}}
{{- $selector := dict "matchLabels" $group.labels | toJson -}}
{{- $isSurvivor := and (eq .Values.restore.step "run") .Values.restore.fromPod (not $group.isReplica) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "quorate.metadata" . | nindent 2 }}
  {{- with and (eq .Values.restore.step "none") (include "quorate.restoreSelection" .) }}
  annotations:
    quorate/restore-leftovers: {{ quote . }}
  {{- end }}
spec:
  serviceName: {{ $name }}
  {{- if $isSurvivor }}
  replicas: 1
  ordinals: {start: {{ splitList "-" .Values.restore.fromPod | last }}}
  {{- else }}
  replicas: {{ ternary (int $group.count) 0 (eq .Values.restore.step "none") }}
  {{- end }}
  # A member is ready only with a majority, so the members have to start together.
  podManagementPolicy: Parallel
  selector: {{ $selector }}
  template:
    metadata:
      labels: {{- merge dict $group.labels (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      # A leader transfers leadership before it exits.
      terminationGracePeriodSeconds: 60
      {{- include "quorate.pod" . | nindent 6 }}
      {{- include "quorate.nodes" . | nindent 6 }}
      {{- if or $scheduling.nodeAffinity (ne $scheduling.antiAffinity "none") }}
      affinity:
        {{- with $scheduling.nodeAffinity }}
        nodeAffinity: {{- toYaml . | nindent 10 }}
        {{- end }}
        {{- if eq $scheduling.antiAffinity "required" }}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {{ $selector }}
        {{- else if eq $scheduling.antiAffinity "preferred" }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {{ $selector }}
        {{- end }}
      {{- end }}
      {{- if ne $scheduling.zoneSpread "none" }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" (eq $scheduling.zoneSpread "required") }}
          labelSelector: {{ $selector }}
      {{- end }}
      containers:
        - name: quorate
          {{- include "quorate.container" . | nindent 10 }}
          command: [quorate]
          args:
            {{- include "quorate.identityFlags" (dict "root" . "pod" "$(POD_NAME)" "isReplica" $group.isReplica) | nindent 12 }}
            {{- if $isSurvivor }}
            - --force-new-cluster=true
            {{- end }}
            - --listen-client-urls=http{{ $s }}://0.0.0.0:{{ $port }}
            - --advertise-client-urls={{ .Values.etcd.advertiseUrl | default (printf "http%s://%s:%d" $s $host $port) }}
            - --listen-peer-urls=http{{ $s }}://0.0.0.0:2380
            - --listen-metrics-urls=http://0.0.0.0:2381
            - --auto-compaction-retention={{ .Values.autoCompactionRetention }}
            {{- if $s }}
            - --cert-file=/etc/quorate/tls/tls.crt
            - --key-file=/etc/quorate/tls/tls.key
            {{- if .Values.tls.clientCertAuth }}
            - --trusted-ca-file=/etc/quorate/tls/ca.crt
            - --client-cert-auth=true
            {{- end }}
            - --peer-cert-file=/etc/quorate/tls/tls.crt
            - --peer-key-file=/etc/quorate/tls/tls.key
            - --peer-trusted-ca-file=/etc/quorate/tls/ca.crt
            - --peer-client-cert-auth=true
            {{- with include "quorate.recognitionFlags" . }}
            {{- nindent 12 . }}
            {{- end }}
            {{- end }}
            {{- if .Values.selfRepair }}
            - --quorate-self-repair=true
            {{- end }}
            {{- with .Values.preferredLeaders }}
            - --quorate-preferred-leaders={{ range $at, $number := . }}{{ if $at }},{{ end }}{{ include "quorate.name" $ }}-{{ int $number }}{{ end }}
            {{- end }}
            {{- with .Values.redis }}
            {{- if .enabled }}
            - --quorate-redis-urls=redis{{ $s }}://0.0.0.0:{{ int .port }}
            - --quorate-redis-advertise-urls={{ .advertiseUrl | default (printf "redis%s://%s:%d" $s $host (int .port)) }}
            - --quorate-redis-cluster-mode={{ .clusterMode }}
            - --quorate-redis-protected-mode={{ .protectedMode }}
            {{- end }}
            {{- end }}
            {{- with .Values.zookeeper }}
            {{- if .enabled }}
            - --quorate-zookeeper-urls=zookeeper{{ $s }}://0.0.0.0:{{ int .port }}
            {{- if or .advertise .advertiseUrl }}
            - --quorate-zookeeper-advertise-url={{ .advertiseUrl | default (printf "zookeeper%s://%s:%d" $s $host (int .port)) }}
            {{- end }}
            {{- if .protectedMode }}
            - --quorate-zookeeper-protected-mode=true
            {{- end }}
            {{- end }}
            {{- end }}
            {{- with .Values.dynamodb }}
            {{- if .enabled }}
            - --quorate-dynamodb-urls=http{{ $s }}://0.0.0.0:{{ int .port }}
            - --quorate-dynamodb-protected-mode={{ .protectedMode }}
            {{- end }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # With these, `kubectl exec POD -- quoratectl` needs no flags.
            - {name: QUORATECTL_ENDPOINTS, value: "http{{ $s }}://localhost:{{ $port }}"}
            {{- if $s }}
            {{- include "quorate.tlsEnv" . | nindent 12 }}
            {{- else if not (regexMatch "quorate-trusted-network|ETCD_QUORATE_TRUSTED_NETWORK" (toJson (list .Values.extraArgs .Values.extraEnv))) }}
            # tls.mode=none trusts every pod that reaches the peer port, also after `auth enable`.
            - {name: ETCD_QUORATE_TRUSTED_NETWORK, value: "true"}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
            {{- range $api, $number := include "quorate.ports" . | fromYaml }}
            - {name: {{ $api }}, containerPort: {{ int $number }}}
            {{- end }}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            # Loading a large store takes a while.
            failureThreshold: 120
            periodSeconds: 5
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            # Readiness ignores the CORRUPT alarm: it would make all members unready, and clients could not even read.
            httpGet: {path: "/readyz?exclude=data_corruption", port: metrics}
            {{- with and (not $group.isReplica) (not $isSurvivor) (include "quorate.readinessDelay" . | int) }}
            # Rollouts and drains stop the next member once this one is ready. Its name must lead to it by then.
            initialDelaySeconds: {{ . }}
            {{- end }}
            periodSeconds: 5
            timeoutSeconds: 5
          {{- with .Values.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            {{- if $s }}
            - {name: tls, mountPath: /etc/quorate/tls, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- if or $s .Values.extraVolumes }}
      volumes:
        {{- if $s }}
        - name: tls
          secret: {secretName: {{ include "quorate.serverSecret" . | quote }}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "quorate.claim" .Values.storage | nindent 8 }}
{{ end -}}
{{- end -}}
