{{- if .Values.backup.enabled }}
{{- $name := include "ouro.name" . }}
{{- $own := printf "%s\napp.kubernetes.io/component: backup" (include "ouro.labels" .) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-backup
  labels: {{- $own | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- $own | nindent 6 }}
  template:
    metadata:
      labels: {{- $own | nindent 8 }}
      annotations:
        checksum/config: {{ include "ouro.files" . | sha256sum }}
    spec:
      {{- include "ouro.pod" . | nindent 6 }}
      containers:
        - name: archive
          # The pod must keep running while the cluster is down or has been lost, because a restore starts here.
          command:
            - sh
            - -c
            - |
              trap 'kill $! && wait $!; exit' TERM
              while true; do
                  /chart/slots archive "$@" & wait $!
                  sleep 5 & wait $!
              done
            - archive
          args:
            - {{ $name }}-0-0.{{ include "ouro.domain" . }}:{{ include "ouro.port" . }}
            - /data/archive
            - --keep={{ .Values.backup.keep }}
          {{- include "ouro.container" . | nindent 10 }}
            - {name: data, mountPath: /data}
          {{- /* A restore runs in this pod, and needs the memory of one shard. */}}
          resources: {requests: {cpu: 50m, memory: 64Mi}, limits: {memory: {{ quote .Values.resources.limits.memory }}}}
          env:
            {{- include "ouro.password" . | nindent 12 }}
            - {name: TMPDIR, value: /data}
      volumes: {{- include "ouro.volumes" . | nindent 8 }}
  {{- include "ouro.claim" .Values.backup | nindent 2 }}
{{- end }}
