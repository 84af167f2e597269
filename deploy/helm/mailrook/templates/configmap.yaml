apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "mailrook.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "mailrook.labels" . | nindent 4 }}
data:
  mailrook.toml: {{ .Values.config | quote }}
