{{- /* "helm upgrade --reuse-values" omits the defaults of values that the installed chart lacks, so every value that is
newer than 0.3.0 may be missing. */}}

{{- /* "true" in cluster mode, and otherwise empty. */}}
{{- define "ouro.cluster" }}{{ if eq .Values.mode "cluster" }}true{{ end }}{{ end }}
{{- define "ouro.shards" }}{{ ternary (int .Values.shards) 1 (eq .Values.mode "cluster") }}{{ end }}
{{- define "ouro.pods" }}{{ ternary (add1 .Values.replicas) 1 (eq .Values.mode "cluster") }}{{ end }}
{{- define "ouro.port" }}{{ ternary 7000 6379 (eq .Values.mode "cluster") }}{{ end }}
{{- define "ouro.auth" }}{{ if ne (toString .Values.auth.enabled) "false" }}true{{ end }}{{ end }}

{{- /* The value "strong" as "yes" or "no", or empty if it is not set. */}}
{{- define "ouro.strong" }}{{ get (dict "true" "yes" "yes" "yes" "false" "no" "no" "no") (toString .Values.strong) }}{{ end }}

{{- /* "true" if "strong: false" may be the default of the chart 0.6.0 instead of a choice. --reuse-values passes on all
defaults of that chart, in a parent chart too, and allowNoFailover is one that values.yaml must therefore never have again.
A key that only this chart has would not do, because a subchart gets its new defaults as well. */}}
{{- define "ouro.strongMayBeInherited" -}}
{{- $isInConfig := include "ouro.directive" (list "strong" (toString .Values.config)) }}
{{- if and (eq (toString .Values.strong) "false") (hasKey .Values "allowNoFailover") (not $isInConfig) }}true{{ end }}
{{- end }}

{{- /* Old and new pods could not work together, or would lose their data, if a rollout changed one of these. */}}
{{- define "ouro.fixed" -}}
mode={{ .Values.mode }}, persistence={{ .Values.persistence.enabled }}, tls={{ ne .Values.tls.secret "" -}}
, clusterDomain={{ .Values.clusterDomain }}{{ if not (include "ouro.auth" .) }}, auth=false{{ end }}
{{- end }}

{{- /* One line for each shard, as ouro-slots ensure takes it. */}}
{{- define "ouro.nodes" -}}
{{- range $shard := until (include "ouro.shards" . | int) }}
{{- range $pod := until (include "ouro.pods" $ | int) }}
{{- if $pod }},{{ end }}{{ include "ouro.name" $ }}-{{ $shard }}-{{ $pod }}.{{ include "ouro.domain" $ }}:7000
{{- end }}
{{ end }}
{{- end }}

{{- /* The options that let ouro-slots ensure restart a shard of a cache empty. */}}
{{- define "ouro.cache" }}{{ if not .Values.persistence.enabled }}, --cache{{ end }}{{ end }}

{{- define "ouro.pod" -}}
{{- $security := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- $user := ternary dict (dict "runAsUser" 6379 "runAsGroup" 6379 "fsGroup" 6379) (eq (toString .Values.fixedUser) "false") }}
{{- $secrets := list }}
{{- range concat (.Values.imagePullSecrets | default list) ((.Values.global).imagePullSecrets | default list) }}
{{- $secrets = append $secrets (ternary (dict "name" .) . (kindIs "string" .)) }}
{{- end -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ include "ouro.overlay" (list $security $user .Values.podSecurityContext) }}
imagePullSecrets: {{ uniq $secrets | toJson }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- range $key := list "priorityClassName" "serviceAccountName" }}
{{- with get $.Values $key }}
{{ $key }}: {{ quote . }}
{{- end }}
{{- end }}
{{- end }}

{{- /* The rules about other pods are meant for the servers, and could keep a Job from being scheduled. */}}
{{- define "ouro.toolPod" -}}
{{ include "ouro.pod" . }}
affinity: {{ pick (.Values.affinity | default dict) "nodeAffinity" | toJson }}
{{- end }}

{{- /* The volumes that every container mounts. It takes "root" and "optional". */}}
{{- define "ouro.volumes" -}}
{{- $tls := .root.Values.tls -}}
- {name: chart, configMap: {name: {{ include "ouro.name" .root }}, defaultMode: 0555, optional: {{ .optional }}}}
- {name: tmp, emptyDir: {}}
{{- if and $tls.secret $tls.caSecret }}
- name: tls
  projected:
    defaultMode: 0440
    sources:
      - secret:
          name: {{ quote $tls.secret }}
          items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
          optional: {{ .optional }}
      - secret: {name: {{ quote $tls.caSecret }}, items: [{key: ca.crt, path: ca.crt}], optional: {{ .optional }}}
{{- else if $tls.secret }}
- {name: tls, secret: {secretName: {{ quote $tls.secret }}, defaultMode: 0440, optional: {{ .optional }}}}
{{- end }}
{{- end }}

{{- define "ouro.image" -}}
{{- $image := .Values.image | default (printf "ouro:%s" .Chart.AppVersion) }}
{{- if not (regexMatch "^(localhost|[^/]*[.:][^/]*)/" $image) }}
{{- with (.Values.global).imageRegistry }}{{ trimSuffix "/" . }}/{{ end }}
{{- end }}
{{- $image }}
{{- end }}

{{- /* It ends within volumeMounts, so that a container can add its own. */}}
{{- define "ouro.container" -}}
{{- $security := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
image: {{ include "ouro.image" . | quote }}
{{- with .Values.imagePullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{ include "ouro.overlay" (list $security .Values.containerSecurityContext) }}
volumeMounts:
  - {name: chart, mountPath: /chart}
  - {name: tmp, mountPath: /tmp}
  {{- if .Values.tls.secret }}
  - {name: tls, mountPath: /tls}
  {{- end }}
{{- end }}

{{- define "ouro.password" -}}
{{- if include "ouro.auth" . -}}
- {name: REDISCLI_AUTH, valueFrom: {secretKeyRef: {name: {{ include "ouro.secret" . | quote }}, key: password}}}
{{- end }}
{{- end }}

{{- /* Secrets that can change in place are mounted, because the kubelet updates files but not variables. These take "root",
and "server" for a server's pod, which also keeps what is in effect in memory. */}}
{{- define "ouro.secretVolumes" -}}
{{- $cluster := and .server (include "ouro.clusterSecret" .root) }}
{{- with .root.Values.auth.secret }}
- {name: auth, secret: {secretName: {{ quote . }}, items: [{key: password, path: password}]}}
{{- end }}
{{- with $cluster }}
- {name: cluster, secret: {secretName: {{ quote . }}, items: [{key: secret, path: secret}]}}
{{- end }}
{{- if and .server (or .root.Values.auth.secret $cluster) }}
- {name: live, emptyDir: {medium: Memory}}
{{- end }}
{{- end }}

{{- define "ouro.secretMounts" -}}
{{- range include "ouro.secretVolumes" . | fromYamlArray }}
- {name: {{ .name }}, mountPath: /secrets/{{ .name }}}
{{- end }}
{{- end }}

{{- /* The variables that tell both containers of a server's pod who and where they are. */}}
{{- define "ouro.identity" -}}
- {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
- {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
{{- if include "ouro.cluster" . }}
- {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
- {name: ANNOUNCED_NAME, value: "$(POD_NAME).{{ include "ouro.domain" . }}"}
{{- end }}
{{- end }}

{{- /* Takes the user's resources, and the default request and limit of memory. */}}
{{- define "ouro.resources" -}}
{{- $defaults := dict "requests" (dict "cpu" "50m" "memory" (index . 1)) "limits" (dict "memory" (index . 2)) -}}
resources: {{ mergeOverwrite $defaults (first . | default dict) | toJson }}
{{- end }}
{{- define "ouro.toolResources" }}{{ include "ouro.resources" (list .Values.toolResources "16Mi" "256Mi") }}{{ end }}

{{- /* Takes a name and the text of a configuration, and prints the last value of that directive. */}}
{{- define "ouro.directive" -}}
{{- $line := regexFindAll (printf `(?im)^\s*%s[ \t]+\S+` (first .)) (last .) -1 | last | default "" }}
{{- regexFind `\S*$` $line | trimAll `"'` | lower }}
{{- end }}

{{- /* The servers' maxmemory in bytes. */}}
{{- define "ouro.maxmemory" -}}
{{- $value := include "ouro.directive" (list "maxmemory" (include "ouro.config" .)) }}
{{- $percent := divf (include "ouro.bytes" .Values.resources.limits.memory) 100 }}
{{- $units := dict "" 1 "b" 1 "k" 1e3 "m" 1e6 "g" 1e9 "kb" 1024 "mb" 1048576 "gb" 1073741824 "%" $percent }}
{{- mulf (regexFind "^[0-9]*" $value | float64) (regexFind "[^0-9]*$" $value | get $units) | int64 }}
{{- end }}

{{- /* Kubernetes cannot extend this time while a server makes progress, so it must cover a save of the whole memory to a
slow volume. The fixed part is for the handover, and for the wait for the archiver. */}}
{{- define "ouro.gracePeriod" -}}
{{- $save := divf (include "ouro.bytes" .Values.resources.limits.memory) 1073741824 | mulf 60 | ceil }}
{{- .Values.terminationGracePeriodSeconds | default (add (ternary 120 180 (empty .Values.backup.enabled)) $save) | int64 }}
{{- end }}

{{- define "ouro.config" -}}
{{- $cluster := include "ouro.cluster" . -}}
{{- $tls := ternary "tls-" "" (ne .Values.tls.secret "") -}}
dir /data
bind * -::*
http-port 9121
http-bind * -::*
maxmemory 50%
save ""
{{- if .Values.persistence.enabled }}
appendonly yes
{{- else }}
maxmemory-policy allkeys-lru
{{- end }}
{{- if $tls }}
port 0
tls-cert-file /tls/tls.crt
tls-key-file /tls/tls.key
tls-cluster {{ ternary "yes" "no" (eq $cluster "true") }}
{{- end }}
{{ $tls }}port {{ include "ouro.port" . }}
{{- if $cluster }}
gateway-{{ $tls }}port 6379
{{- if .Values.discovery }}
discovery-{{ $tls }}port 26379
{{- end }}
{{- if .Values.replicaReads }}
gateway-replica-{{ $tls }}port 6380
{{- end }}
cluster-enabled yes
cluster-databases {{ include "ouro.directive" (list "databases" (toString .Values.config)) | atoi | max 16 }}
cluster-node-timeout 5000
cluster-preferred-endpoint-type hostname
cluster-require-full-coverage no
cluster-allow-replica-migration no
cluster-auto-placement yes
repl-diskless-sync-delay 0
shutdown-on-sigterm failover
{{- end }}
{{- if not (include "ouro.auth" .) }}
protected-mode no
{{- end }}
{{- if and $cluster .Values.persistence.enabled (include "ouro.strong" .) }}
strong {{ include "ouro.strong" . }}
{{- end }}
{{- if .Values.backup.enabled }}
backup-max-age 300
{{- end }}
{{ .Values.config }}
{{- end }}

{{- /* The files in /chart. */}}
{{- define "ouro.files" -}}
{{ (.Files.Glob "files/*").AsConfig }}
ouro.conf: {{ include "ouro.config" . | toJson }}
{{- end }}
