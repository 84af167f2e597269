apiVersion: v1
kind: Service
metadata:
  name: {{ include "mailrook.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "mailrook.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes become ready only after they have found each other.
  publishNotReadyAddresses: true
  selector: {{- include "mailrook.labels" . | nindent 4 }}
  ports:
    - { name: cluster, port: 7424 }
    - { name: http, port: 8025 }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "mailrook.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "mailrook.labels" . | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  {{- if ne .Values.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy }}
  {{- end }}
  selector: {{- include "mailrook.labels" . | nindent 4 }}
  ports:
    {{- range $service, $port := include "mailrook.ports" . | fromYaml }}
    - { name: {{ replace "_" "-" $service }}, port: {{ $port }} }
    {{- end }}
