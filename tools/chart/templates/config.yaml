{{- $name := include "ouro.name" . }}
{{- $pods := include "ouro.pods" . | int }}
{{- if and (gt $pods 1) (lt (int .Values.shards) 3) (not .Values.allowNoFailover) }}
{{- fail "With fewer than three shards, no replica can replace a failed master. Set shards=3, or allowNoFailover=true." }}
{{- end }}
{{- if and .Values.strong (or (eq $pods 1) (not .Values.persistence.enabled)) }}
{{- fail "Strong mode needs cluster mode, replicas and persistence." }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "ouro.labels" . | nindent 4 }}
data: {{- include "ouro.files" . | nindent 2 }}
---
# The pods read this only when they start, so scaling restarts none of them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-layout
  labels: {{- include "ouro.labels" . | nindent 4 }}
data:
  fixed: {{ include "ouro.fixed" . | quote }}
  shards: {{ include "ouro.shards" . | quote }}
  pods: {{ quote $pods }}
  nodes: | {{- include "ouro.nodes" . | trim | nindent 4 }}
{{- if not .Values.auth.secret }}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name }}
---
# "helm template" cannot read the old password and generates another. The Secret is immutable, so that it never changes
# under running pods.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "ouro.labels" . | nindent 4 }}
  annotations: {helm.sh/resource-policy: keep}
immutable: true
data:
  password: {{ dig "data" "password" (randAlphaNum 32 | b64enc) $old }}
{{- end }}
