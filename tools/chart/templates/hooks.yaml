{{- $name := include "ouro.name" . }}
{{- /* If the first Job fails, Helm changes nothing. The second ends when all shards have their slots, and reports
old volumes that belong to a larger cluster. Neither waits for a pod that is down, unless the change needs it. */}}
{{- $config := include "ouro.config" . }}
{{- range $when := ternary (list "pre" "post") (list "pre") (eq .Values.mode "cluster") }}
{{- $pre := eq $when "pre" }}
{{- $hook := dict "helm.sh/hook" (ternary "pre-upgrade,pre-rollback" "post-upgrade,post-rollback,post-install" $pre)
    "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" "helm.sh/hook-output-log-policy" "hook-failed" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ ternary "drain" "balance" $pre }}
  {{- include "ouro.metadata" (dict "root" $ "annotations" $hook) | nindent 2 }}
spec:
  backoffLimit: 2
  podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [3]}}]}
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      {{- include "ouro.metadata" (dict "root" $ "pod" true) | nindent 6 }}
    spec:
      {{- include "ouro.toolPod" $ | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: ensure
          {{- include "ouro.container" $ | nindent 10 }}
          {{- include "ouro.toolResources" $ | nindent 10 }}
          {{- /* The objects of the release do not exist yet in Argo CD's first sync, so they are optional. */}}
          env:
            {{- if include "ouro.auth" $ }}
            - name: REDISCLI_AUTH
              valueFrom: {secretKeyRef: {name: {{ include "ouro.secret" $ | quote }}, key: password, optional: true}}
            {{- end }}
          {{- if $pre }}
            {{- range list "fixed" "nodes" "volumes" }}
            - name: OLD_{{ upper . }}
              valueFrom: {configMapKeyRef: {name: {{ $name }}-layout, key: {{ . }}, optional: true}}
            {{- end }}
            - {name: VOLUMES, value: {{ include "ouro.volumeValues" $ | quote }}}
            - {name: STRONG, value: {{ include "ouro.directive" (list "strong" $config) | default "no" | quote }}}
            - {name: CACHE, value: {{ ternary "" "true" $.Values.persistence.enabled | quote }}}
            {{- $evicts := include "ouro.directive" (list "maxmemory-policy" $config) | hasPrefix "allkeys" }}
            {{- if and (not $evicts) (ne (include "ouro.maxmemory" $) "0") }}
            - {name: MAXMEMORY, value: {{ include "ouro.maxmemory" $ | quote }}}
            {{- end }}
          command: [sh, -c, {{ $.Files.Get "files/drain" | toJson }}, drain]
          args:
            {{- range list "ouro.fixed" "ouro.shards" "ouro.pods" }}
            - {{ include . $ | quote }}
            {{- end }}
          {{- else }}
          command: [/chart/slots, ensure, --drain, --wait=1200, --skip-unreachable{{ include "ouro.cache" $ }}]
          args: {{ include "ouro.nodes" $ | trim | splitList "\n" | toJson }}
          {{- end }}
      volumes: {{- include "ouro.volumes" (dict "root" $ "optional" true) | nindent 8 }}
{{- end }}
