{{- /* Converts a Kubernetes quantity to bytes. */}}
{{- define "ouro.bytes" -}}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $unit := regexFind "[a-zA-Z]*$" (toString .) }}
{{- mulf (toString . | trimSuffix $unit | float64) (get $units $unit) | int64 }}
{{- end }}

{{- define "ouro.volumeValues" -}}
{{ include "ouro.bytes" .Values.persistence.size }} {{ .Values.persistence.storageClass }},
{{- include "ouro.bytes" .Values.backup.size }} {{ .Values.backup.storageClass }}
{{- end }}

{{- /* Takes "root", the "name" of a StatefulSet, its "component", and the "key" of its volume's values. Kubernetes
rejects any change of this part, but only after the hooks have run. A global class applies only to new StatefulSets. */}}
{{- define "ouro.claim" -}}
{{- $values := get .root.Values .key }}
{{- $global := .root.Values.global | default dict }}
{{- $class := coalesce $values.storageClass $global.storageClass $global.defaultStorageClass | default "" }}
{{- $release := .root.Release }}
{{- range lookup "apps/v1" "StatefulSet" $release.Namespace .name | dig "spec" "volumeClaimTemplates" list }}
{{- $old := .spec.resources.requests.storage }}
{{- $oldClass := .spec.storageClassName | default (ternary "-" "" (hasKey .spec "storageClassName")) }}
{{- if not $values.storageClass }}{{ $class = $oldClass }}{{ end }}
{{- $own := printf "-n %s -l app.kubernetes.io/instance=%s,app.kubernetes.io/name=%s,app.kubernetes.io/component=%s"
    $release.Namespace $release.Name (include "ouro.app" $.root) $.component }}
{{- $orphan := printf "kubectl delete statefulset %s --cascade=orphan" $own }}
{{- $growth := sub (include "ouro.bytes" $values.size) (include "ouro.bytes" $old) }}
{{- if or (ne $class $oldClass) (lt $growth 0) }}
{{- fail (printf "Volumes cannot shrink or change their class. To apply %s.* to new volumes only, run this and upgrade again:\n  %s\n"
    $.key $orphan) }}
{{- else if gt $growth 0 }}
{{- $patch := dict "spec" (dict "resources" (dict "requests" (dict "storage" $values.size))) | toJson }}
{{- $grow := printf "kubectl get pvc %s -o name | xargs kubectl patch -n %s -p '%s'" $own $release.Namespace $patch }}
{{- fail (printf "Helm cannot grow volumes. Run these commands, which stop no pod, and upgrade again:\n  %s\n  %s\n" $grow $orphan) }}
{{- end }}
{{- end -}}
volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: {{ $values.size }}}}
      {{- with $class }}
      storageClassName: {{ trimPrefix "-" . | quote }}
      {{- end }}
{{- end }}
