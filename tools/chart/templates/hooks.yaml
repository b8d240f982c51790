{{- $name := include "ouro.name" . }}
{{- /* If the first Job fails, Helm changes nothing. The second gives new shards their slots, and reports old
volumes that belong to a larger cluster. */}}
{{- range $when := ternary (list "pre" "post") (list "pre") (eq .Values.mode "cluster") }}
{{- $pre := eq $when "pre" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ ternary "drain" "balance" $pre }}
  labels: {{- include "ouro.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $when }}-upgrade,{{ $when }}-rollback{{ if not $pre }},post-install{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels: {{- include "ouro.labels" $ | nindent 8 }}
    spec:
      {{- include "ouro.pod" $ | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: ensure
          {{- include "ouro.container" $ | nindent 10 }}
          {{- include "ouro.toolResources" $ | nindent 10 }}
          {{- /* The objects of the release do not exist yet in Argo CD's first sync, so they are optional. */}}
          env:
            - name: REDISCLI_AUTH
              valueFrom: {secretKeyRef: {name: {{ include "ouro.secret" $ | quote }}, key: password, optional: true}}
          {{- if $pre }}
            {{- range list "fixed" "shards" "pods" "nodes" }}
            - name: OLD_{{ upper . }}
              valueFrom: {configMapKeyRef: {name: {{ $name }}-layout, key: {{ . }}, optional: true}}
            {{- end }}
          command: [sh, -c, {{ $.Files.Get "drain" | toJson }}, drain]
          args:
            {{- range list "ouro.fixed" "ouro.shards" "ouro.pods" }}
            - {{ include . $ | quote }}
            {{- end }}
          {{- else }}
          command: [/chart/slots, ensure, --drain{{ include "ouro.cache" $ }}]
          args: {{ include "ouro.nodes" $ | trim | splitList "\n" | toJson }}
          {{- end }}
      volumes:
        - {name: chart, configMap: {name: {{ $name }}, defaultMode: 0555, optional: true}}
        - {name: tmp, emptyDir: {}}
        {{- with $.Values.tls.secret }}
        - {name: tls, secret: {secretName: {{ quote . }}, defaultMode: 0440, optional: true}}
        {{- end }}
{{- end }}
