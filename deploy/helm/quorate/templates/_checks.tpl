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

{{- if int .Values.readReplicas -}}
{{- if not .Values.selfRepair -}}
{{- fail "readReplicas needs selfRepair, with which a new pod waits until it is added" -}}
{{- end -}}
{{- if gt (len $name) 44 -}}
{{- fail "readReplicas needs a name of at most 44 characters" -}}
{{- end -}}
{{- end -}}

{{- /* The upgrade check knows only the new names of the members. */ -}}
{{- if and .Release.IsUpgrade (include "quorate.check.enabled" .) (not (lookup "apps/v1" "StatefulSet" .Release.Namespace $name)) -}}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items -}}
{{- if deepEqual .spec.selector.matchLabels (include "quorate.memberLabels" $ | fromYaml) -}}
{{- fail (printf "the new name %s would replace all members with empty ones; set fullnameOverride=%s, or upgradeCheck.enabled=false" $name .metadata.name) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- $backup := .Values.backup -}}
{{- $verify := $backup.verify | default dict -}}
{{- if and $verify.schedule $backup.encryptTo (not $verify.identitySecret) -}}
{{- fail "backup.verify.identitySecret is required, because backup.encryptTo is set" -}}
{{- end -}}

{{- $restore := .Values.restore -}}
{{- $sources := compact (list $restore.fromUrl $restore.fromClaim $restore.fromPod) -}}
{{- if eq $restore.step "none" -}}
{{- range list "history" "fromPod" -}}
{{- if get $restore . -}}
{{- fail (printf "restore.%s would apply to the next restore, too; clear it with --set restore.%s=" . .) -}}
{{- end -}}
{{- end -}}
{{- else if not .Values.selfRepair -}}
{{- fail "restore.step needs selfRepair: without it, the empty members could form a cluster without the data" -}}
{{- else if gt (len $sources) 1 -}}
{{- fail "set only one of restore.fromUrl, restore.fromClaim and restore.fromPod" -}}
{{- else if $restore.fromPod -}}
{{- if not (regexMatch (printf "^%s-[0-%d]$" $name (sub .Values.members 1)) $restore.fromPod) -}}
{{- fail (printf "restore.fromPod must be one of %s-0 to %s-%d" $name $name (sub .Values.members 1)) -}}
{{- end -}}
{{- else if not $sources -}}
{{- if not (include "quorate.hasBackup" .) -}}
{{- fail "restore.step needs a backup: set restore.fromUrl or restore.fromClaim" -}}
{{- end -}}
{{- if and $backup.encryptTo (not $restore.identitySecret) -}}
{{- fail "restore.identitySecret is required, because backup.encryptTo is set" -}}
{{- end -}}
{{- end -}}

{{- /* A leftover is harmless until the next restore begins, so ordinary upgrades only record it. */ -}}
{{- if and (ne $restore.step "none") (not $restore.fromPod) -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- range $key, $value := dig "metadata" "annotations" "quorate/restore-leftovers" "{}" $running | fromJson -}}
{{- if eq (toJson $value) (toJson (get $restore $key)) -}}
{{- fail (printf "restore.%s=%v is left over from an earlier restore. Clear it for restore.step=stop; if this restore needs it, set it again for restore.step=run" $key $value) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Not empty if the release has a backup of its own. */}}
{{- define "quorate.hasBackup" -}}
{{- with .Values.backup -}}
{{- if or (ne .mode "none") .bucket.url .volume.existingClaim }}true{{ end -}}
{{- end -}}
{{- end }}

{{/* The values that select something other than the newest moment of the release's backup, as JSON; empty if none does. */}}
{{- define "quorate.restoreSelection" -}}
{{- $restore := .Values.restore -}}
{{- $keys := list "time" -}}
{{- if include "quorate.hasBackup" . -}}
{{- $keys = concat $keys (list "fromUrl" "fromClaim") -}}
{{- end -}}
{{- if regexMatch "--(time|history|[a-z-]*revision)" (toJson $restore.extraArgs) -}}
{{- $keys = append $keys "extraArgs" -}}
{{- end -}}
{{- $selection := dict -}}
{{- range $key := $keys -}}
{{- with get $restore $key }}{{ $_ := set $selection $key . }}{{ end -}}
{{- end -}}
{{- with $selection }}{{ toJson . }}{{ end -}}
{{- end }}
