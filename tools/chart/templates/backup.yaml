{{- if .Values.backup.enabled }}
{{- $name := include "ouro.name" . }}
{{- $own := printf "%s\napp.kubernetes.io/component: backup" (include "ouro.labels" .) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-backup
  {{- include "ouro.metadata" (dict "root" $ "selector" $own) | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- $own | nindent 6 }}
  template:
    metadata:
      {{- include "ouro.metadata" (dict "root" $ "selector" $own "pod" true) | nindent 6 }}
    spec:
      {{- include "ouro.toolPod" . | nindent 6 }}
      containers:
        - name: archive
          command: [/chart/archive]
          args: [{{ $name }}-0-0.{{ include "ouro.domain" . }}, {{ include "ouro.port" . | quote }}, --keep={{ .Values.backup.keep }}]
          {{- include "ouro.container" . | nindent 10 }}
            - {name: data, mountPath: /data}
            - {name: layout, mountPath: /layout}
            {{- include "ouro.secretMounts" (dict "root" $) | indent 12 }}
          {{- /* A restore runs in this pod, and needs the memory of one shard. */}}
          {{- include "ouro.resources" (list .Values.backup.resources "64Mi" .Values.resources.limits.memory) | nindent 10 }}
          env:
            {{- include "ouro.password" . | nindent 12 }}
            - {name: TMPDIR, value: /data}
      volumes:
        {{- include "ouro.volumes" (dict "root" $ "optional" false) | nindent 8 }}
        - {name: layout, configMap: {name: {{ $name }}-layout}}
        {{- include "ouro.secretVolumes" (dict "root" $) | indent 8 }}
  {{- include "ouro.claim" (dict "root" . "name" (print $name "-backup") "component" "backup" "key" "backup") | nindent 2 }}
{{- end }}
