{{- /* The names of pods append to this, and must stay within 63 characters. */}}
{{- define "ouro.name" -}}
{{- $name := ternary .Release.Name (printf "%s-ouro" .Release.Name) (contains "ouro" .Release.Name) }}
{{- if gt (len $name) 45 }}{{ fail "The release name is too long. Use at most 40 characters." }}{{ end }}
{{- $name }}
{{- end }}

{{- /* "true" in cluster mode, and otherwise empty. */}}
{{- define "ouro.cluster" }}{{ if eq .Values.mode "cluster" }}true{{ end }}{{ end }}
{{- define "ouro.shards" }}{{ ternary (int .Values.shards) 1 (eq .Values.mode "cluster") }}{{ end }}
{{- define "ouro.pods" }}{{ ternary (add1 .Values.replicas) 1 (eq .Values.mode "cluster") }}{{ end }}
{{- define "ouro.port" }}{{ ternary 7000 6379 (eq .Values.mode "cluster") }}{{ end }}
{{- define "ouro.secret" }}{{ .Values.auth.secret | default (include "ouro.name" .) }}{{ end }}

{{- /* Old and new pods could not work together, or would lose their data, if one of these changed. */}}
{{- define "ouro.fixed" -}}
mode={{ .Values.mode }}, persistence={{ .Values.persistence.enabled }}, tls={{ ne .Values.tls.secret "" -}}
, clusterDomain={{ .Values.clusterDomain }}
{{- end }}

{{- define "ouro.domain" -}}
{{ include "ouro.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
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

{{- define "ouro.labels" -}}
app.kubernetes.io/name: ouro
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ouro.servers" -}}
{{ include "ouro.labels" . }}
app.kubernetes.io/component: server
{{- end }}

{{- define "ouro.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 6379
  runAsGroup: 6379
  fsGroup: 6379
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- /* The volumes that every container mounts. */}}
{{- define "ouro.volumes" -}}
- {name: chart, configMap: {name: {{ include "ouro.name" . }}, defaultMode: 0555}}
- {name: tmp, emptyDir: {}}
{{- with .Values.tls.secret }}
- {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 0440}}
{{- end }}
{{- end }}

{{- /* It ends within volumeMounts, so that a container can add its own. */}}
{{- define "ouro.container" -}}
image: {{ .Values.image | default (printf "ouro:%s" .Chart.AppVersion) | quote }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
volumeMounts:
  - {name: chart, mountPath: /chart}
  - {name: tmp, mountPath: /tmp}
  {{- if .Values.tls.secret }}
  - {name: tls, mountPath: /tls}
  {{- end }}
{{- end }}

{{- define "ouro.password" -}}
- {name: REDISCLI_AUTH, valueFrom: {secretKeyRef: {name: {{ include "ouro.secret" . | quote }}, key: password}}}
{{- end }}

{{- define "ouro.toolResources" -}}
resources: {requests: {cpu: 50m, memory: 16Mi}, limits: {memory: 256Mi}}
{{- end }}

{{- /* Takes the values of a volume. */}}
{{- define "ouro.claim" -}}
volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: {{ .size }}}}
      {{- with .storageClass }}
      storageClassName: {{ quote . }}
      {{- end }}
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
tls-ca-cert-file /tls/ca.crt
tls-auth-clients optional
tls-replication yes
tls-cluster {{ ternary "yes" "no" (eq $cluster "true") }}
{{- end }}
{{ $tls }}port {{ include "ouro.port" . }}
{{- if $cluster }}
gateway-{{ $tls }}port 6379
cluster-enabled yes
cluster-databases 16
cluster-node-timeout 5000
cluster-preferred-endpoint-type hostname
cluster-require-full-coverage no
cluster-allow-replica-migration no
cluster-auto-placement yes
repl-diskless-sync-delay 0
shutdown-on-sigterm failover
{{- end }}
{{- if .Values.strong }}
strong yes
{{- end }}
{{- if .Values.backup.enabled }}
backup-max-age 300
{{- end }}
{{ .Values.config }}
{{- end }}

{{- /* The files in /chart. */}}
{{- define "ouro.files" -}}
{{- $tls := ternary " --tls --cacert /tls/ca.crt --cert /tls/tls.crt --key /tls/tls.key" "" (ne .Values.tls.secret "") -}}
{{ (.Files.Glob "files/*").AsConfig }}
ouro.conf: {{ include "ouro.config" . | toJson }}
slots: {{ printf "#!/bin/sh\nexec ouro-slots \"$@\"%s\n" $tls | toJson }}
cli: {{ printf "#!/bin/sh\nexec redis-cli%s \"$@\"\n" $tls | toJson }}
{{- end }}
