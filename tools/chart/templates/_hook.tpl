{{- /* The spec of a hook's Job. It takes "root", "labels", and "pre" for the hook that runs before the change. */}}
{{- define "ouro.hook" -}}
{{- $root := .root }}
{{- $pre := .pre }}
{{- $labels := .labels }}
{{- $name := include "ouro.name" $root }}
{{- $config := include "ouro.config" $root }}
  backoffLimit: 2
  podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [3]}}]}
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      {{- include "ouro.metadata" (dict "root" $root "pod" true "labels" $labels) | nindent 6 }}
    spec:
      {{- include "ouro.toolPod" $root | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: ensure
          {{- include "ouro.container" $root | nindent 10 }}
          {{- include "ouro.toolResources" $root | nindent 10 }}
          {{- /* The objects of the release do not exist yet in Argo CD's first sync, so they are optional. */}}
          env:
            {{- if include "ouro.auth" $root }}
            - name: REDISCLI_AUTH
              valueFrom: {secretKeyRef: {name: {{ include "ouro.secret" $root | quote }}, key: password, optional: true}}
            {{- end }}
          {{- if $pre }}
            {{- range list "fixed" "nodes" "volumes" "memory" }}
            - name: OLD_{{ upper . }}
              valueFrom: {configMapKeyRef: {name: {{ $name }}-layout, key: {{ . }}, optional: true}}
            {{- end }}
            - name: OLD_CLUSTER_SECRET
              valueFrom: {configMapKeyRef: {name: {{ $name }}-layout, key: cluster-secret, optional: true}}
            {{- with include "ouro.clusterSecret" $root }}
            - {name: CLUSTER_SECRET_NAME, value: {{ quote . }}}
            - {name: CLUSTER_SECRET, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: secret, optional: true}}}
            {{- end }}
            - {name: CONFIG, value: {{ b64enc $config | quote }}}
            - {name: MEMORY, value: {{ include "ouro.maxmemory" $root | quote }}}
            - {name: VOLUMES, value: {{ include "ouro.volumeValues" $root | quote }}}
            {{- /* A cache has no volume that could keep its mode. */}}
            {{- $unset := ternary "" "no" $root.Values.persistence.enabled }}
            - {name: STRONG, value: {{ include "ouro.directive" (list "strong" $config) | default $unset | quote }}}
            {{- if and (include "ouro.cluster" $root) $root.Values.persistence.enabled (include "ouro.strongMayBeInherited" $root) }}
            - {name: STRONG_MAY_BE_INHERITED, value: "true"}
            {{- end }}
            - {name: CACHE, value: {{ ternary "" "true" $root.Values.persistence.enabled | quote }}}
            {{- $evicts := include "ouro.directive" (list "maxmemory-policy" $config) | hasPrefix "allkeys" }}
            {{- if and (not $evicts) (ne (include "ouro.maxmemory" $root) "0") }}
            - {name: MAXMEMORY, value: {{ include "ouro.maxmemory" $root | quote }}}
            {{- end }}
          command: [sh, -c, {{ $root.Files.Get "files/drain" | toJson }}, drain]
          args:
            {{- range list "ouro.fixed" "ouro.shards" "ouro.pods" }}
            - {{ include . $root | quote }}
            {{- end }}
          {{- else }}
          command: [/chart/slots, ensure, --drain, --wait=1200, --skip-unreachable{{ if eq (int $root.Values.replicas) 0 }}, --replicas=0{{ end }}{{ include "ouro.cache" $root }}]
          args: {{ include "ouro.nodes" $root | trim | splitList "\n" | toJson }}
          {{- end }}
      volumes: {{- include "ouro.volumes" (dict "root" $root "optional" true) | nindent 8 }}
{{- end }}
