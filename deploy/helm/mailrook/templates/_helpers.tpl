{{/* Leaves room for the StatefulSet's revision hash in a label of 63 characters. */}}
{{- define "mailrook.name" -}}
{{ contains "mailrook" .Release.Name | ternary .Release.Name (printf "%s-mailrook" .Release.Name) | replace "." "-" | trunc 52 | trimSuffix "-" }}
{{- end }}

{{- define "mailrook.labels" -}}
app.kubernetes.io/name: mailrook
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Listeners of the public service, as YAML. */}}
{{- define "mailrook.ports" -}}
{{- $defaults := ternary (dict "acme" 80) dict .Values.acme.acceptTerms }}
{{- range $service, $port := mergeOverwrite $defaults .Values.service.ports }}
{{- if $port }}
{{ $service }}: {{ $port }}
{{- end }}
{{- end }}
{{- end }}

{{- define "mailrook.affinityTerm" -}}
topologyKey: {{ .Values.antiAffinity.topologyKey }}
labelSelector:
  matchLabels: {{- include "mailrook.labels" . | nindent 4 }}
{{- end }}
