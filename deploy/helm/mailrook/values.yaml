# Public DNS name of the service, such as mail.example.org. Required.
hostname: ""

image:
  # Required: no image is published, so push your own.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# At least three. Before you lower it, remove the last node with `mailrook node remove`.
replicas: 3

# Lets `helm upgrade` run while a pod is not ready, for example to repair it. Mail may be deferred meanwhile.
allowUnreadyUpgrade: false

# Secret of type kubernetes.io/tls, such as cert-manager's. Either this or acme.acceptTerms is required.
tlsSecret: ""
acme:
  # Obtains certificates from Let's Encrypt, under its terms: https://letsencrypt.org/repository
  acceptTerms: false

# Secret whose key `secret` holds at least 32 random characters. Default: Helm generates one, and keeps it.
# Set it with `helm template` and Argo CD, which would generate another each time.
clusterSecret: ""

# Text of mailrook.toml. The chart's own settings, in templates/statefulset.yaml, take precedence.
config: ""
extraEnv: []
# For passwords in files, and backups.
extraVolumes: []
extraVolumeMounts: []

service:
  type: LoadBalancer
  annotations: {}
  # `Cluster` hides the addresses of clients, and their mail fails SPF.
  externalTrafficPolicy: Local
  # Keys of [listen], with their ports. Set one to null to leave it unpublished.
  ports:
    smtp: 25
    submission: 587
    submissions: 465
    imap: 143
    imaps: 993
    pop3: 110
    pop3s: 995
    managesieve: 4190
    https: 443

# Mailrook replicates its data, so local volumes suffice.
persistence:
  # Applies only to new claims. To change it, see docs/guides/operations/kubernetes.md.
  size: 20Gi
  storageClass: ""

# A node sizes its caches from the memory limit. The minimum is 512Mi.
resources:
  requests: { cpu: 500m, memory: 2Gi }
  limits: { memory: 2Gi }

antiAffinity:
  # `false` lets pods share a machine, whose failure then stops the cluster.
  required: true
  topologyKey: kubernetes.io/hostname
nodeSelector: {}
tolerations: []
podAnnotations: {}
clusterDomain: cluster.local
