apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "mailrook.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "mailrook.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "mailrook.labels" . | nindent 6 }}
