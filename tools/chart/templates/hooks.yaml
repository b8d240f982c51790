{{- $name := include "ouro.name" . }}
{{- /* If the first Job fails, Helm changes nothing. The second ends when all shards have their slots, and reports
old volumes that belong to a larger cluster. Neither waits for a pod that is down, unless the change needs it.

Helm replaces a Job of the same name, which also stops the drain of an interrupted upgrade. "kubectl apply" cannot change
a Job, so in the output of "helm template", where lookup finds nothing, the name depends on the contents. */}}
{{- $isRendered := not (lookup "apps/v1" "StatefulSet" .Release.Namespace "") }}
{{- range $job := ternary (list "drain" "balance") (list "drain") (eq .Values.mode "cluster") }}
{{- $pre := eq $job "drain" }}
{{- $hook := dict "helm.sh/hook" (ternary "pre-upgrade,pre-rollback" "post-upgrade,post-rollback,post-install" $pre)
    "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" "helm.sh/hook-output-log-policy" "hook-failed" }}
{{- $spec := include "ouro.hook" (dict "root" $ "pre" $pre "labels" (dict "ouro/hook" $job)) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $job }}{{ if $isRendered }}-{{ sha256sum $spec | trunc 8 }}{{ end }}
  {{- include "ouro.metadata" (dict "root" $ "annotations" $hook "labels" (dict "ouro/hook" $job)) | nindent 2 }}
spec: {{- $spec }}
{{- end }}
