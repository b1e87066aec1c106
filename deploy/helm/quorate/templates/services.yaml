{{- $ports := include "quorate.ports" . | fromYaml -}}
{{- range include "quorate.groups" . | fromYamlArray }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}
  {{- include "quorate.metadata" $ | nindent 2 }}
spec:
  # The names of the members, which must resolve before the members are ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- toYaml .labels | nindent 4 }}
  ports:
    - {name: peer, port: 2380}
    {{- range $api, $port := $ports }}
    - {name: {{ $api }}, port: {{ int $port }}}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .name }}-client
  {{- include "quorate.metadata" $ | nindent 2 }}
  {{- /* Annotations may claim an address or a DNS name, which the replicas must not share. */}}
  {{- with and (not .isReplica) $.Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ if .isReplica }}ClusterIP{{ else }}{{ $.Values.service.type }}{{ end }}
  selector: {{- toYaml .labels | nindent 4 }}
  ports:
    {{- range $api, $port := $ports }}
    - {name: {{ $api }}, port: {{ int $port }}}
    {{- end }}
{{- end }}
