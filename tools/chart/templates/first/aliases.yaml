{{- /* Records this instance of the chart in .Release, which all subcharts share, so that each can tell whether it has
siblings. Helm renders the templates in deeper directories first. */}}
{{- $instances := .Release.ouroInstances | default dict }}
{{- $_ := set $instances .Template.BasePath (.Values.nameOverride | default "ouro") }}
{{- $_ := set .Release "ouroInstances" $instances }}
{{- if eq (.Values.nameOverride | default .Chart.Name) "ouro" }}{{ $_ := set .Release "ouroNameIsKept" true }}{{ end }}
