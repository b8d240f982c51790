{{- /* An alias names the objects only if several instances would otherwise be called "ouro". */}}
{{- define "ouro.app" -}}
{{- $names := .Release.ouroInstances | default dict | values }}
{{- $several := gt (sub (len $names) (len (without $names "ouro"))) 1 }}
{{- .Values.nameOverride | default (ternary (.Chart.Name | lower | replace "_" "-") "ouro" $several) }}
{{- end }}

{{- /* The names of pods append to this, and must stay within 63 characters. */}}
{{- define "ouro.name" -}}
{{- $app := include "ouro.app" . }}
{{- $short := or (eq $app .Release.Name) (and (eq $app "ouro") (contains $app .Release.Name)) }}
{{- $name := .Values.fullnameOverride | default (ternary .Release.Name (printf "%s-%s" .Release.Name $app) $short) }}
{{- if gt (len $name) 45 }}
{{- fail "The release name is too long. Use at most 40 characters, or set a fullnameOverride of at most 45." }}
{{- end }}
{{- $name }}
{{- end }}

{{- define "ouro.secret" }}{{ .Values.auth.secret | default (include "ouro.name" .) }}{{ end }}

{{- /* The name of the Secret with the cluster secret, or empty if there is none. */}}
{{- define "ouro.clusterSecret" -}}
{{- $value := .Values.clusterSecret | default false | toString }}
{{- if and (include "ouro.cluster" .) (ne $value "false") }}
{{- ternary (printf "%s-cluster-secret" (include "ouro.name" .)) $value (eq $value "true") }}
{{- end }}
{{- end }}

{{- define "ouro.domain" -}}
{{ include "ouro.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "ouro.labels" -}}
app.kubernetes.io/name: {{ include "ouro.app" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ouro.servers" -}}
{{ include "ouro.labels" . }}
app.kubernetes.io/component: server
{{- end }}

{{- /* Merges a list of maps into JSON. Later ones win, even with false or 0, which Helm's merge would drop. */}}
{{- define "ouro.overlay" -}}
{{- $result := dict }}
{{- range . }}{{ range $key, $value := . }}{{ $_ := set $result $key $value }}{{ end }}{{ end }}
{{- toJson $result }}
{{- end }}

{{- /* Takes "root", and optionally "selector" as YAML, "labels", "annotations" and "pod". Selectors always win. */}}
{{- define "ouro.metadata" -}}
{{- $values := .root.Values }}
{{- $pod := ternary $values dict (hasKey . "pod") }}
{{- $own := .selector | default (include "ouro.labels" .root) | fromYaml -}}
labels: {{ include "ouro.overlay" (list $values.commonLabels $pod.podLabels .labels $own) }}
annotations: {{ include "ouro.overlay" (list $values.commonAnnotations $pod.podAnnotations .annotations) }}
{{- end }}
