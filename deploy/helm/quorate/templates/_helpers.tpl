{{/* The name of the StatefulSet and of its headless service, and the prefix of all other names. */}}
{{- define "quorate.name" -}}
{{- $default := ternary .Release.Name (printf "%s-quorate" .Release.Name) (contains "quorate" .Release.Name) -}}
{{- .Values.fullnameOverride | default $default -}}
{{- end }}

{{/* The labels that all objects of a release share. The alerts need the name `quorate`, which becomes the job. */}}
{{- define "quorate.releaseLabels" -}}
app.kubernetes.io/name: quorate
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Selects the members, but not the pods that back up or restore. */}}
{{- define "quorate.memberLabels" -}}
{{ include "quorate.releaseLabels" . }}
app.kubernetes.io/component: member
{{- end }}

{{/* The namespace and labels of an object. It ends inside `labels`, so that the caller can add some. */}}
{{- define "quorate.metadata" -}}
namespace: {{ .Release.Namespace | quote }}
labels:
  {{- include "quorate.releaseLabels" . | nindent 2 }}
  app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ .Release.Service }}
  helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{/* "s" with TLS, else empty: the suffix of URL schemes, which also serves as a condition. */}}
{{- define "quorate.secure" -}}
{{- if ne .Values.tls.mode "none" }}s{{ end -}}
{{- end }}

{{- define "quorate.serverSecret" -}}
{{- .Values.tls.serverSecret | default (printf "%s-server" (include "quorate.name" .)) -}}
{{- end }}

{{- define "quorate.clientSecret" -}}
{{- .Values.tls.clientSecret | default (printf "%s-client" (include "quorate.name" .)) -}}
{{- end }}

{{/* The client port of each enabled API, as a YAML map. */}}
{{- define "quorate.ports" -}}
client: {{ int .Values.etcd.port }}
{{- range list "redis" "zookeeper" "dynamodb" }}
{{- if (get $.Values .).enabled }}
{{ . }}: {{ int (get $.Values .).port }}
{{- end }}
{{- end }}
{{- end }}

{{/*
The names in the certificate of the members, separated by commas. Members resolve these names to check the address of a
connection, so a wildcard is not enough.
*/}}
{{- define "quorate.dnsNames" -}}
{{- $name := include "quorate.name" . -}}
{{- range until (int .Values.members) -}}
{{ $name }}-{{ . }}.{{ $name }},{{ $name }}-{{ . }}.{{ $name }}.{{ $.Release.Namespace }}.svc,
{{- end -}}
{{- $service := printf "%s-client.%s" $name .Release.Namespace -}}
{{ $name }}-client,{{ $service }},{{ $service }}.svc,{{ $service }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The flags that identify the member `pod` and its cluster. The restore job must use the same ones. */}}
{{- define "quorate.identityFlags" -}}
{{- $name := include "quorate.name" .root -}}
{{- $s := include "quorate.secure" .root -}}
{{- $peers := list -}}
{{- range until (int .root.Values.members) -}}
{{- $peers = append $peers (printf "%s-%d=http%s://%s-%d.%s:2380" $name . $s $name . $name) -}}
{{- end -}}
- --name={{ .pod }}
- --data-dir=/var/lib/quorate/data
- --initial-advertise-peer-urls=http{{ $s }}://{{ .pod }}.{{ $name }}:2380
- --initial-cluster={{ join "," $peers }}
- --initial-cluster-token={{ .root.Release.Namespace }}-{{ $name }}
{{- end }}

{{/* The variables with which quoratectl uses the mounted certificate. */}}
{{- define "quorate.tlsEnv" -}}
- {name: QUORATECTL_CACERT, value: /etc/quorate/tls/ca.crt}
- {name: QUORATECTL_CERT, value: /etc/quorate/tls/tls.crt}
- {name: QUORATECTL_KEY, value: /etc/quorate/tls/tls.key}
{{- end }}

{{/* The fields that all pods share. */}}
{{- define "quorate.pod" -}}
automountServiceAccountToken: false
# The variables of a service named quorate or etcd would look like settings.
enableServiceLinks: false
{{- with .Values.podSecurityContext }}
securityContext: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "quorate.container" -}}
{{- $image := .Values.image -}}
{{- if $image.digest -}}
image: "{{ $image.repository }}@{{ $image.digest }}"
{{- else -}}
image: "{{ $image.repository }}:{{ $image.tag | default .Chart.AppVersion }}"
{{- end }}
imagePullPolicy: {{ $image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The spec of a volume claim, from a map with `size` and `className`. */}}
{{- define "quorate.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests: {storage: {{ .size }}}
{{- end }}

{{/* The nodes on which a member may run. */}}
{{- define "quorate.nodes" -}}
{{- with .Values.scheduling -}}
nodeSelector: {{ toJson (.nodeSelector | default dict) }}
tolerations: {{ toJson (.tolerations | default list) }}
{{- with .priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- end }}
{{- end }}
