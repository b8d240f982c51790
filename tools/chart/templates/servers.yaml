{{- $name := include "ouro.name" . }}
{{- $cluster := include "ouro.cluster" . }}
{{- range $shard := until (include "ouro.shards" . | int) }}
{{- $own := printf "%s\nouro/shard: \"%d\"" (include "ouro.servers" $) $shard }}
---
# Each shard has its own StatefulSet, so that the scheduler and a rollout know which pods hold the same keys.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-{{ $shard }}
  labels: {{- $own | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ include "ouro.pods" $ }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- $own | nindent 6 }}
  template:
    metadata:
      labels: {{- $own | nindent 8 }}
      annotations:
        checksum/config: {{ include "ouro.files" $ | sha256sum }}
        kubectl.kubernetes.io/default-container: server
    spec:
      {{- include "ouro.pod" $ | nindent 6 }}
      terminationGracePeriodSeconds: 120
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels: {{- $own | nindent 20 }}
            {{- end }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "ouro.servers" $ | nindent 14 }}
      containers:
        - name: server
          command: [/chart/server]
          {{- include "ouro.container" $ | nindent 10 }}
            - {name: data, mountPath: /data}
          resources: {{ toJson $.Values.resources }}
          ports: [{name: redis, containerPort: 6379}, {name: http, containerPort: 9121}]
          readinessProbe: {httpGet: {path: /health/ready, port: http}, periodSeconds: 2, timeoutSeconds: 5}
          livenessProbe: {tcpSocket: {port: http}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          env:
            {{- include "ouro.password" $ | nindent 12 }}
            {{- with $.Values.auth.alsoAccept }}
            - {name: ALSO_ACCEPT, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: password}}}
            {{- end }}
            {{- with $.Values.metrics.secret }}
            - {name: METRICS_USER, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: username}}}
            - {name: METRICS_PASSWORD, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: password}}}
            {{- end }}
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        {{- if $cluster }}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: ANNOUNCED_NAME, value: "$(POD_NAME).{{ include "ouro.domain" $ }}"}
        - name: join
          command: [/chart/join{{ include "ouro.cache" $ }}]
          {{- include "ouro.container" $ | nindent 10 }}
            - {name: layout, mountPath: /layout}
          {{- include "ouro.toolResources" $ | nindent 10 }}
          startupProbe:
            exec: {command: [test, -e, /tmp/joined]}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 100000
          env:
            {{- include "ouro.password" $ | nindent 12 }}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: ANNOUNCED_NAME, value: "$(POD_NAME).{{ include "ouro.domain" $ }}"}
        {{- end }}
      volumes:
        {{- include "ouro.volumes" $ | nindent 8 }}
        - {name: layout, configMap: {name: {{ $name }}-layout}}
  {{- if $.Values.persistence.enabled }}
  {{- include "ouro.claim" $.Values.persistence | nindent 2 }}
  {{- else }}
        - {name: data, emptyDir: {}}
  {{- end }}
{{- if gt (include "ouro.pods" $ | int) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-{{ $shard }}
  labels: {{- $own | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $own | nindent 6 }}
{{- end }}
{{- end }}
