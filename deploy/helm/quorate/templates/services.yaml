{{- $name := include "quorate.name" . -}}
{{- $ports := include "quorate.ports" . | fromYaml -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "quorate.metadata" . | nindent 2 }}
spec:
  # The names of the members, which must resolve before the members are ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "quorate.memberLabels" . | nindent 4 }}
  ports:
    - {name: peer, port: 2380}
    {{- range $api, $port := $ports }}
    - {name: {{ $api }}, port: {{ int $port }}}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-client
  {{- include "quorate.metadata" . | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "quorate.memberLabels" . | nindent 4 }}
  ports:
    {{- range $api, $port := $ports }}
    - {name: {{ $api }}, port: {{ int $port }}}
    {{- end }}
