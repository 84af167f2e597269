{{- if not (or .Values.tlsSecret .Values.acme.acceptTerms) }}
{{- fail "a certificate is needed: set tlsSecret to the name of a TLS Secret, or acme.acceptTerms to true" }}
{{- end }}
{{- $name := include "mailrook.name" . }}
{{- /* With Parallel pod management, an update stops its first pod whatever the state of the others. */}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $ready := dig "status" "readyReplicas" 0 $running | int }}
{{- $wanted := min .Values.replicas (dig "spec" "replicas" 0 $running) | int }}
{{- if and (gt $ready 0) (lt $ready $wanted) (not .Values.allowUnreadyUpgrade) }}
{{- fail (printf "only %d of %d pods are ready, so restarting one could stop mail: repair the others first, or set allowUnreadyUpgrade=true" $ready $wanted) }}
{{- end }}
{{- $domain := printf "%s-nodes.%s.svc.%s" $name .Release.Namespace .Values.clusterDomain }}
{{- $nodes := list }}
{{- range until (int .Values.replicas) }}
{{- $nodes = append $nodes (printf "%s-%d.%s:7424" $name . $domain) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "mailrook.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # No node is ready alone. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "mailrook.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "mailrook.labels" . | nindent 8 }}
      annotations: {{ merge (dict "checksum/config" (sha256sum .Values.config)) .Values.podAnnotations | toJson }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Time to transfer leaderships and finish deliveries.
      terminationGracePeriodSeconds: 120
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      affinity:
        podAntiAffinity:
          {{- if .Values.antiAffinity.required }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {{ include "mailrook.affinityTerm" . | fromYaml | toJson }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{ include "mailrook.affinityTerm" . | fromYaml | toJson }}
          {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 725
        runAsGroup: 725
        fsGroup: 725
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
        # Autoconfiguration tells clients the ports on which the server listens.
        sysctls: [{ name: net.ipv4.ip_unprivileged_port_start, value: "0" }]
      containers:
        - name: mailrook
          image: {{ required "set image.repository to the place where you pushed the image" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources: {{ toJson .Values.resources }}
          env:
            - name: MAILROOK__HOSTNAME
              value: {{ required "set hostname to the public DNS name, such as mail.example.org" .Values.hostname | quote }}
            - name: MAILROOK__CLUSTER__NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: MAILROOK__CLUSTER__LISTEN, value: "*:7424" }
            - { name: MAILROOK__CLUSTER__ADVERTISE, value: "$(MAILROOK__CLUSTER__NAME).{{ $domain }}:7424" }
            - { name: MAILROOK__CLUSTER__FOUNDERS, value: {{ slice $nodes 0 3 | join "," | quote }} }
            - { name: MAILROOK__CLUSTER__SEEDS, value: {{ slice $nodes 3 | join "," | quote }} }
            - { name: MAILROOK__CLUSTER__SECRET_FILE, value: /run/mailrook/cluster/secret }
            # Time for the service to stop sending clients to a terminating pod.
            - { name: MAILROOK__CLUSTER__STOP_PAUSE, value: 5s }
            # Not through the image's link, so that the server can restore the mode after fsGroup has changed it.
            - { name: MAILROOK__LOCAL__SPOOL, value: /var/lib/mailrook/spool }
            - { name: MAILROOK__LISTEN__HTTP, value: "*:8025" }
            {{- range $service, $port := include "mailrook.ports" . | fromYaml }}
            - { name: MAILROOK__LISTEN__{{ upper $service }}, value: "*:{{ $port }}" }
            {{- end }}
            {{- if .Values.tlsSecret }}
            - { name: MAILROOK__TLS__CERTIFICATE__0__CHAIN, value: /run/mailrook/tls/tls.crt }
            - { name: MAILROOK__TLS__CERTIFICATE__0__KEY, value: /run/mailrook/tls/tls.key }
            {{- end }}
            {{- if .Values.acme.acceptTerms }}
            - { name: MAILROOK__ACME__ACCEPT_TERMS, value: "true" }
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - { name: cluster, containerPort: 7424 }
            - { name: http, containerPort: 8025 }
          # Updates and the disruption budget wait for this: the node's own replicas have caught up.
          readinessProbe:
            httpGet: { path: /readyz/synced, port: 8025 }
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet: { path: /livez, port: 8025 }
            timeoutSeconds: 5
            failureThreshold: 12
          volumeMounts:
            - { name: data, mountPath: /var/lib/mailrook }
            - { name: tmp, mountPath: /tmp }
            - { name: config, mountPath: /etc/mailrook, readOnly: true }
            - { name: cluster, mountPath: /run/mailrook/cluster, readOnly: true }
            {{- if .Values.tlsSecret }}
            - { name: tls, mountPath: /run/mailrook/tls, readOnly: true }
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - { name: tmp, emptyDir: {} }
        - name: config
          configMap: { name: {{ $name }} }
        - name: cluster
          secret: { secretName: {{ .Values.clusterSecret | default (printf "%s-cluster" $name) | quote }}, defaultMode: 0440 }
        {{- with .Values.tlsSecret }}
        - name: tls
          secret: { secretName: {{ quote . }}, defaultMode: 0440 }
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote .Values.persistence.size }} }
