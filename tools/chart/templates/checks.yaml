{{- /* Refuses values before Helm changes anything. files/drain has the checks that must ask the servers. */}}
{{- $name := include "ouro.name" . }}
{{- $app := include "ouro.app" . }}
{{- $pods := include "ouro.pods" . | int }}
{{- $auth := .Values.auth }}
{{- if and (eq $pods 2) (eq (int .Values.shards) 1) (not .Values.allowNoFailover) }}
{{- fail "A failover needs three pods. Set replicas=2, or allowNoFailover=true." }}
{{- end }}
{{- if and (eq (include "ouro.strong" .) "yes") (or (eq $pods 1) (not .Values.persistence.enabled)) }}
{{- fail "Strong mode needs cluster mode, replicas and persistence." }}
{{- end }}
{{- if and (or .Values.discovery .Values.replicaReads) (not (include "ouro.cluster" .)) }}
{{- fail "discovery and replicaReads need cluster mode." }}
{{- end }}
{{- if and (not (include "ouro.auth" .)) (or $auth.password $auth.secret $auth.alsoAccept) }}
{{- fail "With auth.enabled=false, leave auth.password, auth.secret and auth.alsoAccept empty." }}
{{- end }}
{{- if and (include "ouro.clusterSecret" .) (regexMatch `(?im)^\s*cluster-secret` (toString .Values.config)) }}
{{- fail "With clusterSecret, remove cluster-secret and cluster-secret-file from config." }}
{{- end }}
{{- if has $app (.Release.ouroApps | default list) }}
{{- fail (printf "Two instances of this chart are called %s, and would share their clients. Give each its own nameOverride." $app) }}
{{- end }}
{{- $_ := set .Release "ouroApps" (append (.Release.ouroApps | default list) $app) }}

{{- if and .Values.tls.secret (not .Values.tls.caSecret) (or (include "ouro.cluster" .) .Values.backup.enabled) }}
{{- $tls := lookup "v1" "Secret" .Release.Namespace .Values.tls.secret }}
{{- if and $tls (not (dig "data" "ca.crt" "" $tls)) }}
{{- fail "The TLS Secret has no ca.crt, which the pods need to verify each other. Set tls.caSecret to a Secret with that key." }}
{{- end }}
{{- end }}

{{- /* Under another name, the release would start with empty volumes. The chart 0.3.0 did not record its alias, so its
servers belong to the only instance, or to the one that keeps the name "ouro". */}}
{{- $instances := .Release.ouroInstances | default dict }}
{{- $heir := or (le (len $instances) 1) (eq $app "ouro") (not .Release.ouroNameIsKept) }}
{{- range ternary (lookup "apps/v1" "StatefulSet" .Release.Namespace "") dict .Release.IsUpgrade | dig "items" list }}
{{- $labels := .spec.selector.matchLabels | default dict }}
{{- $alias := dig "annotations" "ouro/chart" (ternary $.Chart.Name "" $heir) .metadata }}
{{- if and (eq (get $labels "ouro/shard") "0") (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (eq $alias $.Chart.Name) }}
{{- $old := list (get $labels "app.kubernetes.io/name") (trimSuffix "-0" .metadata.name) }}
{{- if not (deepEqual $old (list $app $name)) }}
{{- fail (printf "The installed servers cannot be renamed. Keep them with nameOverride=%s,fullnameOverride=%s." (first $old) (last $old)) }}
{{- end }}
{{- end }}
{{- end }}
