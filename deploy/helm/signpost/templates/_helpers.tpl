{{/* The name of all objects. A pod's label has it with 11 more characters, and may have 63. A Service's name has no dots. */}}
{{- define "signpost.name" -}}
{{- $name := ternary .Release.Name (printf "%s-signpost" .Release.Name) (contains "signpost" .Release.Name) -}}
{{- $name | replace "." "-" | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{/* The labels by which pods are selected. */}}
{{- define "signpost.labels" -}}
app.kubernetes.io/name: signpost
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* The value of --peers. */}}
{{- define "signpost.peers" -}}
{{- $name := include "signpost.name" . -}}
{{- $peers := list -}}
{{- range $id := untilStep (int .Values.firstReplica) (int (add .Values.firstReplica .Values.replicas)) 1 -}}
{{- $host := printf "%s-%d.%s-peers.%s.svc.%s" $name $id $name $.Release.Namespace $.Values.clusterDomain -}}
{{- $peers = append $peers (printf "%d=%s:7876" $id $host) -}}
{{- end -}}
{{- join "," $peers -}}
{{- end -}}
