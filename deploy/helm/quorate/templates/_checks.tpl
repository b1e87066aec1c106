{{/* Refuses combinations of values that values.schema.json cannot describe. */}}
{{- define "quorate.check" -}}
{{- $name := include "quorate.name" . -}}
{{- /* The name of a CronJob has at most 52 characters, and ours ends in -backup. */ -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,43}[a-z0-9])?$" $name) -}}
{{- fail (printf "the name %q must start with a letter and have at most 45 letters, digits and hyphens; set fullnameOverride" $name) -}}
{{- end -}}

{{- range .Values.preferredLeaders -}}
{{- if ge (int .) (int $.Values.members) -}}
{{- fail (printf "preferredLeaders: there is no member %d; members are numbered from 0" (int .)) -}}
{{- end -}}
{{- end -}}

{{- $users := dict "2380" "peer" "2381" "metrics" -}}
{{- range $api, $port := include "quorate.ports" . | fromYaml -}}
{{- $key := toString (int $port) -}}
{{- if hasKey $users $key -}}
{{- fail (printf "the %s port and the %s port are both %s" $api (get $users $key) $key) -}}
{{- end -}}
{{- $_ := set $users $key $api -}}
{{- end -}}

{{- range $api, $scheme := dict "etcd" "http" "redis" "redis" "zookeeper" "zookeeper" -}}
{{- $url := (get $.Values $api).advertiseUrl -}}
{{- $prefix := printf "%s%s://" $scheme (include "quorate.secure" $) -}}
{{- if and $url (not (hasPrefix $prefix ($url | default ""))) -}}
{{- fail (printf "%s.advertiseUrl must start with %s, because tls.mode is %s" $api $prefix $.Values.tls.mode) -}}
{{- end -}}
{{- end -}}

{{- $backup := .Values.backup -}}
{{- if ne .Values.restore.step "none" -}}
{{- if not .Values.selfRepair -}}
{{- fail "restore.step needs selfRepair: without it, the empty members could form a cluster without the data" -}}
{{- end -}}
{{- if and (eq $backup.mode "none") (not $backup.bucket.url) (not $backup.volume.existingClaim) -}}
{{- fail "restore.step needs a backup: set backup.bucket.url or backup.volume.existingClaim" -}}
{{- end -}}
{{- if and $backup.encryptTo (not .Values.restore.identitySecret) -}}
{{- fail "restore.identitySecret is required, because backup.encryptTo is set" -}}
{{- end -}}
{{- end -}}
{{- end }}
