{{/*
`helm upgrade --reuse-values` ignores the defaults in values.yaml, and keeps those of the first installation. So templates
must work without the values that were added later, and the schema must not require them.
*/}}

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

{{/* Selects the voters, but neither read replicas nor the pods of jobs. */}}
{{- define "quorate.memberLabels" -}}
{{ include "quorate.releaseLabels" . }}
app.kubernetes.io/component: member
{{- end }}

{{/* The StatefulSets, as a YAML list: the voters, and the read replicas if there are any. */}}
{{- define "quorate.groups" -}}
- name: {{ include "quorate.name" . | quote }}
  count: {{ int .Values.members }}
  labels: {{- include "quorate.memberLabels" . | nindent 4 }}
{{- if int .Values.readReplicas }}
- name: {{ include "quorate.name" . }}-replica
  count: {{ int .Values.readReplicas }}
  isReplica: true
  labels:
    {{- include "quorate.releaseLabels" . | nindent 4 }}
    app.kubernetes.io/component: replica
{{- end }}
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
The names in the certificate of the members, separated by commas. Members that check the address of a connection resolve
these names, so a wildcard is not enough.
*/}}
{{- define "quorate.dnsNames" -}}
{{- range $at, $group := include "quorate.groups" . | fromYamlArray -}}
{{- $name := $group.name -}}
{{- if $at }},{{ end -}}
{{- range until (int $group.count) -}}
{{ $name }}-{{ . }}.{{ $name }},{{ $name }}-{{ . }}.{{ $name }}.{{ $.Release.Namespace }}.svc,
{{- end -}}
{{- $service := printf "%s-client.%s" $name $.Release.Namespace -}}
{{ $name }}-client,{{ $service }},{{ $service }}.svc,{{ $service }}.svc.{{ $.Values.clusterDomain }}
{{- end -}}
{{- end }}

{{/* The flags that identify the member `pod` and its cluster. The restore job must use the same ones. */}}
{{- define "quorate.identityFlags" -}}
{{- $name := include "quorate.name" .root -}}
{{- $s := include "quorate.secure" .root -}}
{{- $peers := list -}}
{{- range until (int .root.Values.members) -}}
{{- $peers = append $peers (printf "%s-%d=http%s://%s-%d.%s:2380" $name . $s $name . $name) -}}
{{- end -}}
{{- $url := printf "http%s://%s.%s:2380" $s .pod $name -}}
{{- if .isReplica -}}
{{- $url = printf "http%s://%s.%s-replica:2380" $s .pod $name -}}
{{- $peers = append $peers (printf "%s=%s" .pod $url) -}}
{{- end -}}
- --name={{ .pod }}
- --data-dir=/var/lib/quorate/data
- --initial-advertise-peer-urls={{ $url }}
- --initial-cluster={{ join "," $peers }}
- --initial-cluster-token={{ .root.Release.Namespace }}-{{ $name }}
{{- end }}

{{/*
The flags by which members recognize each other: by a name in the certificate that they share, instead of by the address
of a connection. That address is checked with DNS, whose caches would keep a new pod out for 30 s.

The user's own settings take precedence.
*/}}
{{- define "quorate.recognitionFlags" -}}
{{- $name := include "quorate.name" . -}}
{{- $extra := list .Values.extraArgs .Values.extraEnv | toJson | lower | replace "_" "-" -}}
{{- if not (regexMatch "peer-(skip-client-san|(client-)?cert-file)" $extra) -}}
- --peer-skip-client-san-verification=true
{{- if not (contains "peer-cert-allowed" $extra) }}
{{- /* An issuer may serve several namespaces. The user's own certificate need only have the names of the peer URLs. */}}
- --peer-cert-allowed-hostname={{ $name }}-0.{{ $name }}{{ if eq .Values.tls.mode "cert-manager" }}.{{ .Release.Namespace }}.svc{{ end }}
{{- end -}}
{{- end -}}
{{- end }}

{{/* The seconds for which a voter's pod stays unready after its start. A single member has no one to wait for. */}}
{{- define "quorate.readinessDelay" -}}
{{- if gt (int .Values.members) 1 -}}
{{- ternary .Values.readinessDelaySeconds 35 (hasKey .Values "readinessDelaySeconds") | int -}}
{{- else -}}
0
{{- end -}}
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

{{- define "quorate.image" -}}
{{- $image := .Values.image -}}
{{ $image.repository }}{{ if $image.digest }}@{{ $image.digest }}{{ else }}:{{ $image.tag | default .Chart.AppVersion }}{{ end }}
{{- end }}

{{/* Not empty if upgrades are checked. */}}
{{- define "quorate.check.enabled" -}}
{{- if dig "enabled" true (.Values.upgradeCheck | default dict) }}true{{ end -}}
{{- end }}

{{/* The annotations of a claim that must outlive its place in the manifest. Argo CD ignores Helm's. */}}
{{- define "quorate.keep" -}}
helm.sh/resource-policy: keep
argocd.argoproj.io/sync-options: Prune=false,Delete=false
argocd.argoproj.io/compare-options: IgnoreExtraneous
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "quorate.container" -}}
image: {{ include "quorate.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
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
