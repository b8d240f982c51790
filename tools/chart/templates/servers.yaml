{{- $name := include "ouro.name" . }}
{{- $cluster := include "ouro.cluster" . }}
{{- $places := list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
{{- $affinity := .Values.affinity | default dict }}
{{- $annotations := dict "checksum/config" (include "ouro.files" . | sha256sum) "kubectl.kubernetes.io/default-container" "server" }}
{{- $secrets := dict "root" $ "server" true }}
{{- range $shard := until (include "ouro.shards" . | int) }}
{{- $own := printf "%s\nouro/shard: \"%d\"" (include "ouro.servers" $) $shard }}
---
# Each shard has its own StatefulSet, so that the scheduler and a rollout know which pods hold the same keys.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-{{ $shard }}
  {{- include "ouro.metadata" (dict "root" $ "selector" $own "annotations" (dict "ouro/chart" $.Chart.Name)) | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ include "ouro.pods" $ }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- $own | nindent 6 }}
  template:
    metadata:
      {{- include "ouro.metadata" (dict "root" $ "selector" $own "pod" true "annotations" $annotations) | nindent 6 }}
    spec:
      {{- include "ouro.pod" $ | nindent 6 }}
      terminationGracePeriodSeconds: {{ include "ouro.gracePeriod" $ }}
      affinity:
        {{- range $kind, $rules := omit $affinity "podAntiAffinity" }}
        {{ $kind }}: {{ toJson $rules }}
        {{- end }}
        podAntiAffinity:
          {{- with ($affinity.podAntiAffinity).requiredDuringSchedulingIgnoredDuringExecution }}
          requiredDuringSchedulingIgnoredDuringExecution: {{ toJson . }}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range ($affinity.podAntiAffinity).preferredDuringSchedulingIgnoredDuringExecution }}
            - {{ toJson . }}
            {{- end }}
            {{- range $places }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels: {{- $own | nindent 20 }}
            {{- end }}
            {{- /* A spread constraint for zones would make the scheduler ignore all constraints on nodes without one. */}}
            - weight: 20
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {{- include "ouro.servers" $ | nindent 20 }}
      topologySpreadConstraints:
        {{- range $.Values.topologySpreadConstraints }}
        - {{ toJson . }}
        {{- else }}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "ouro.servers" $ | nindent 14 }}
        {{- end }}
      containers:
        - name: server
          command: [/chart/server]
          {{- include "ouro.container" $ | nindent 10 }}
            - {name: layout, mountPath: /layout}
            - {name: data, mountPath: /data}
            {{- include "ouro.secretMounts" $secrets | indent 12 }}
          resources: {{ toJson $.Values.resources }}
          ports: [{name: redis, containerPort: 6379}, {name: http, containerPort: 9121}]
          readinessProbe: {httpGet: {path: /health/ready, port: http}, periodSeconds: 2, timeoutSeconds: 5}
          {{- /* An isolated pod fails /health and PING, but recovers by itself. A restart could lose its data. */}}
          livenessProbe: {tcpSocket: {port: http}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
          env:
            {{- include "ouro.password" $ | nindent 12 }}
            {{- with $.Values.auth.secret }}
            - {name: AUTH_SECRET_NAME, value: {{ quote . }}}
            {{- end }}
            {{- with $.Values.auth.alsoAccept }}
            - {name: ALSO_ACCEPT, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: password}}}
            {{- end }}
            {{- with $.Values.metrics.secret }}
            - {name: METRICS_USER, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: username}}}
            - {name: METRICS_PASSWORD, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: password}}}
            {{- end }}
            {{- with $.Values.auth.usersSecret }}
            - {name: USERS, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: users.acl}}}
            {{- end }}
            {{- with include "ouro.clusterSecret" $ }}
            - {name: CLUSTER_SECRET_NAME, value: {{ quote . }}}
            {{- end }}
            - {name: ROTATION_S, value: {{ $.Values.rotationSeconds | default 600 | int | quote }}}
            {{- include "ouro.identity" $ | nindent 12 }}
        {{- if $cluster }}
          # The Service must drop the pod first, or a client that reconnects at once is sent to it again.
          lifecycle: {preStop: {exec: {command: [sh, -c, "sleep 3{{ if $.Values.backup.enabled }}; /chart/await-backup{{ end }}"]}}}
        - name: join
          command: [/chart/join{{ include "ouro.cache" $ }}]
          {{- include "ouro.container" $ | nindent 10 }}
            - {name: layout, mountPath: /layout}
            - {name: data, mountPath: /data}
            {{- include "ouro.secretMounts" $secrets | indent 12 }}
          {{- include "ouro.toolResources" $ | nindent 10 }}
          startupProbe:
            exec: {command: [test, -e, /tmp/joined]}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 100000
          env:
            {{- include "ouro.password" $ | nindent 12 }}
            {{- include "ouro.identity" $ | nindent 12 }}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: DNS_CACHE_S, value: {{ ternary $.Values.dnsCacheSeconds 30 (hasKey $.Values "dnsCacheSeconds") | quote }}}
            {{- if $.Values.backup.enabled }}
            - {name: ARCHIVED, value: "true"}
            {{- end }}
        {{- end }}
      volumes:
        {{- include "ouro.volumes" (dict "root" $ "optional" false) | nindent 8 }}
        - {name: layout, configMap: {name: {{ $name }}-layout}}
        {{- include "ouro.secretVolumes" $secrets | indent 8 }}
  {{- if $.Values.persistence.enabled }}
  {{- include "ouro.claim" (dict "root" $ "name" (printf "%s-%d" $name $shard) "component" "server" "key" "persistence") | nindent 2 }}
  {{- else }}
        - {name: data, emptyDir: {}}
  {{- end }}
{{- if gt (include "ouro.pods" $ | int) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-{{ $shard }}
  {{- include "ouro.metadata" (dict "root" $ "selector" $own) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $own | nindent 6 }}
{{- end }}
{{- end }}
