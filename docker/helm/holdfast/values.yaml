# The manual of this chart is docs/kubernetes.md.

# serve: one pod on one volume. cluster: gateways, workers and storage nodes, with PostgreSQL.
mode: serve

# Replace `holdfast`, or the whole prefix, in the names of all objects. They are fixed at the installation.
nameOverride: ""
fullnameOverride: ""

# For all objects and pods.
commonLabels: {}

# Merged into the template of every pod, such as {spec: {priorityClassName: high}}. Each role has one of its own too.
# The main container is named holdfast. Containers, variables, volumes, mounts and ports are merged by name.
podOverride: {}

# More objects for this release. They are templates, as maps or as text.
extraObjects: []

# The label of machines that names their zone, such as topology.kubernetes.io/zone. It places each of nodes.zones, and
# spreads gateways, workers and database servers over them.
zoneKey: ""

tls:
  # A Secret of type kubernetes.io/tls, with which S3 and the admin API serve HTTPS. A cluster needs certificates under peers.
  existingSecret: ""

image:
  # A published chart names its release's image here. Otherwise build it, and push it to your registry: see docs/kubernetes.md.
  repository: holdfast
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# The region of this release, which S3 clients sign for. It is fixed at the first start.
region: us-east-1

# Makes this release a further region of an existing cluster. It needs that cluster's keys, peers and database as
# existingSecret, and a release name that ends in the region. It leaves the default policy to the first region.
join: false

keys:
  # A Secret with access-key, secret-key, master-keys and, for the ServiceMonitor, metrics-token.
  # Without one, the first `helm install` generates the keys. Required with `helm template` and Argo CD.
  existingSecret: ""

# How gateways, workers and storage nodes authenticate each other (cluster mode).
peers:
  # certificates: mutual TLS. secret: requests are signed and not encrypted. By default a new release gets certificates, and
  # TLS to the chart's database. Otherwise the default follows the Secret's content, and is `secret` if Helm can't read it.
  type: ""
  # A Secret with the files that `holdfast admin certs secret` or `holdfast admin certs intermediate` wrote.
  # Without one, the first `helm install` generates it. Required with `helm template` and Argo CD.
  existingSecret: ""

# Without existingSecret and cloudnativepg, a cluster runs three PostgreSQL servers under Patroni, and `serve` uses SQLite on its volume.
database:
  patroni:
    # The default is image.repository with the suffix -database.
    imageRepository: ""
    # The default is Holdfast's tag. A new default restarts no server, but a change of this value does.
    imageTag: ""
    # A Secret with the passwords holdfast, superuser, replication and patroni, of letters and digits.
    # Without one, the first `helm install` generates them. Required with `helm template` and Argo CD.
    existingSecret: ""
    # Of each server's volume. The log for an offline standby may take a quarter of it.
    size: 20Gi
    storageClass: ""
    # Lets only this release's pods connect to the servers.
    networkPolicy: false
    resources:
      requests: {cpu: 250m, memory: 768Mi}
    nodeSelector: {}
    tolerations: []
    podAnnotations: {}
    # The main container is named postgresql.
    podOverride: {}
  # A Secret whose `url` is postgres://USER:PASSWORD@HOST/DATABASE.
  existingSecret: ""
  # A Secret whose `ca.crt` is mounted as /etc/holdfast/database/ca.crt, for sslrootcert in the URL.
  # With the chart's own database, only `helm template` and Argo CD need it: it names the NAME-db-tls of an earlier `helm install`.
  caSecret: ""
  cloudnativepg:
    # Creates a Cluster of three instances. Needs the CloudNativePG operator, 1.28 or newer.
    enabled: false
    # The log for an offline standby may take a quarter of it, unless the parameters below set max_slot_wal_keep_size.
    size: 20Gi
    storageClass: ""
    # Merged into the Cluster's spec, for backups, resources or an image.
    spec:
      postgresql:
        parameters:
          # Each gateway and worker opens up to 34 connections, and an upgrade runs one more of each.
          max_connections: "300"
          # The first change of a page after a checkpoint logs the whole page, and random keys change many pages.
          wal_compression: "on"
          max_wal_size: 4GB
          checkpoint_timeout: 15min
          # Raise it to a quarter of the memory that PostgreSQL may use: docs/sizing.md. A memory request must be larger.
          shared_buffers: 512MB

alerts:
  # A Secret whose `webhook` is the URL that gets each finding: see docs/monitoring.md.
  existingSecret: ""

# Settings of docs/configuration.md by section, such as {gateway: {domains: [s3.example.com]}}.
config: {}

# A Secret whose files appear in /etc/holdfast/secrets, for settings such as kms.vault_token_file.
secretFiles: ""

# Environment variables for all Holdfast processes, such as {HOLDFAST_LOG_FORMAT: json}.
env: {}

serve:
  # A PersistentVolumeClaim to use in place of a new one.
  existingClaim: ""
  size: 100Gi
  storageClass: ""
  resources:
    requests: {cpu: 250m, memory: 512Mi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podOverride: {}

gateways:
  replicas: 2
  # Overrides image.tag, to upgrade one role after another.
  imageTag: ""
  resources:
    requests: {cpu: 250m, memory: 512Mi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podOverride: {}

workers:
  replicas: 2
  imageTag: ""
  resources:
    requests: {cpu: 100m, memory: 512Mi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podOverride: {}

nodes:
  # One StatefulSet each. With zoneKey, a zone runs on the machines whose label is its `label`, by default its name.
  # A zone can also have a nodeSelector. Drain a node before you lower replicas.
  zones:
    - {name: a, replicas: 1}
    - {name: b, replicas: 1}
    - {name: c, replicas: 1}
  # Gateways and workers of all regions reach a node at POD.DOMAIN. The default, NAME-nodes.NAMESPACE.svc, resolves only
  # inside this Kubernetes cluster. Append the cluster's DNS domain, or use the name of an exported Service.
  domain: ""
  # The number of volumes of each node, and the size of each.
  drives: 1
  size: 100Gi
  storageClass: ""
  # Never schedule two storage nodes, or two servers of database.patroni, on one machine. Turn it off only for a trial.
  onePerMachine: true
  # By default a Job restarts changed nodes and database servers one at a time, and needs a Role that may evict their pods.
  restartByHand: false
  # Restart or remove nodes without asking the cluster or the disruption budget. Objects may become unreadable, so set it for one upgrade only.
  force: false
  imageTag: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podOverride: {}

# A Job runs `holdfast admin apply` at each install and upgrade.
apply:
  # The default policy of a cluster. Three copies keep three nodes readable and writable with one node down.
  layout: "copies:3"
  protect: node
  # The regions that get each object, such as [us-east-1, west=4+2]. They must have drives. Empty changes nothing.
  regionCopies: []
  # More of the cluster file (docs/cluster-file.md) as TOML: buckets, users, and policies other than `default`.
  file: ""
  # Names of Secrets that the file refers to, as /secrets/NAME/KEY.
  secrets: []

# Stops gateways and workers, and rebuilds a lost database from the drives: see "A lost database" in docs/kubernetes.md.
recover:
  enabled: false
  # For `holdfast admin metadata recover-backup`, such as [--point, NAME].
  options: []

# The Jobs, and the containers that prepare a pod's configuration and credentials.
helpers:
  resources:
    requests: {cpu: 5m, memory: 32Mi}
    limits: {memory: 256Mi}
  # For the Jobs.
  podOverride: {}

service:
  type: ClusterIP
  port: 9000
  annotations: {}
  # Merged into the Service, such as {spec: {ports: [{name: s3, nodePort: 30900}]}}.
  override: {}

# The Service of the admin API and the console. Its port is named admin.
adminService:
  override: {}

# For S3.
ingress:
  enabled: false
  className: ""
  hosts: []
  # A Secret of type kubernetes.io/tls.
  tlsSecret: ""
  annotations: {}

# For /console only, on other hosts than S3. The admin API and the metrics are not exposed.
consoleIngress:
  enabled: false
  className: ""
  hosts: []
  tlsSecret: ""
  annotations: {}

# Both need the Prometheus operator.
monitoring:
  serviceMonitor: false
  alerts: false
  # Labels that your Prometheus selects them by.
  labels: {}

# The image's user. On OpenShift set the three ids to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Otherwise the kubelet changes the owner of every fragment file at each start.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
