# The site's name. Required. It must be unique among all sites and cannot change. Quote names such as "no" or "123".
site: ""
# The SPIFFE trust domain in the site's certificates. Default: SITE.isthmus.internal.
trustDomain: ""
# How long the site can undo any overwrite or delete, such as 7d. It applies to all buckets, and turns their versioning on.
# Default: 30 days for replicated buckets, or no time limit for those that the site only receives. `none` returns to that
# default, and an empty value leaves an earlier length as it is.
recoveryWindow: ""
# None gives up commit order for every bucket and rule that has no ordering of its own. Default: commit order. To use it, also
# set recoveryWindow, if only to `none`.
ordering: ""

image:
  # Required, such as registry.example.org/isthmus. The chart of a release has the release's image here.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  # Pins the image, as sha256:....
  digest: ""
  pullPolicy: ""
  # The names of image pull Secrets.
  pullSecrets: []

# Runs only the replicator, in front of Ceph, MinIO or AWS S3. It takes the fields of the Site's spec.store.s3, such as
#   {endpoint: "https://rgw.example.org", credentialsSecretRef: {name: store-keys}}
# The values of the bundled store and its S3 endpoint do not apply then. An installed site cannot switch.
externalStore: {}

# The number of pods in pool 1, each on its own node: 1, or 3 to 64 to survive the loss of one. It cannot change after
# installation. Several nodes require Kubernetes 1.30 or later. They are spread over zones, and a second replicator stands by.
nodes: 1

# The volumes of pool 1. None of these values can change after installation; to grow, add an entry to `pools`.
drives:
  # The drives of each node. More than 16 in all must divide into equal erasure sets; see `isthmus storage plan`.
  count: 4
  size: 20Gi
  # Default: the cluster's default StorageClass.
  storageClass: ""

# A volume in each store pod for the indexes of its drives, such as an SSD beside hard disks. See docs/operations/kubernetes.md.
index:
  # Default: no volume; each drive holds its own index.
  size: ""
  # Default: the cluster's default StorageClass.
  storageClass: ""

# Further pools, by an ID from 2 to 255 that is never used again. See docs/operations/kubernetes.md.
#   2: {drives: {size: 2Ti}}
#   3: {nodes: 8, drives: {count: 4, size: 4Ti, storageClass: hdd}, parity: 4, nodeSelector: {example.org/disks: hdd}}
# Only drives.size is required. `nodes` and the other `drives` values default to those above, and `parity` to the default for
# the pool's layout. On several nodes, a pool's nodeSelector, tolerations, affinity and resources replace those in `store`.
# After `isthmus storage pool drain` and `remove`, retire the pool, which keeps its volumes:
#   1: {retired: true}
pools: {}

# Buckets to create. Removing an entry does not delete the bucket. Versioning is enabled unless it is set to false.
#   - {name: photos}
#   - {name: ledger, objectLock: true, quotaBytes: 100Gi, quotaObjects: 1000000}
buckets: []

# The first user, whose access key is "admin" and who may do everything.
admin:
  # A Secret with the secret key. Default: a key is generated once, in the Secret isthmus-users.
  existingSecret: ""
  existingSecretKey: admin

# Further users. The access key is the name, and the secret key is generated once, in the Secret isthmus-user-NAME.
# Define your own policies in store.config.policies.
#   - {name: airflow, policies: [readwrite]}
#   - {name: backup, policies: [readonly], accessKey: BACKUP01, existingSecret: backup-s3, existingSecretKey: secretAccessKey}
users: []

# Lets pods log in with their service account token, through AssumeRoleWithWebIdentity. With teams.enabled, a BucketAccess can
# also name a service account.
webIdentity:
  #   - {subject: "system:serviceaccount:ml:mlflow", policies: [readwrite]}
  subjects: []
  # The cluster's issuer. Default: that of the store's own service account token.
  issuer: ""
  audiences: [isthmus]

# The endpoint for other sites.
peers:
  # The host name or IP address at which other sites reach this one. Default: the site is not exposed.
  host: ""
  port: 8443
  service:
    # Default: ClusterIP without a host, NodePort for ports 30000 to 32767, and otherwise LoadBalancer.
    type: ""
    annotations: {}

# Joins another site at startup. Set the token from its `isthmus peer invite`, or a Secret that has it in the key "token".
join:
  token: ""
  existingSecret: ""

s3:
  service:
    type: ClusterIP
    # With 0, Kubernetes chooses the port.
    nodePort: 0
    annotations: {}
  tls:
    # If false, S3 uses plain HTTP.
    enabled: true
    # A Secret with tls.crt and tls.key. Default: the certificate is generated once, or issued by cert-manager.
    existingSecret: ""
    # Host names and IP addresses for the certificate, in addition to those of the Service.
    extraNames: []

# The Service isthmus-s3-active, which has endpoints only while this site should get clients. It is for DNS-based balancers
# such as k8gb; see docs/guides/failover.md. Its relay pods are scheduled like the replicator.
activeService:
  enabled: false
  # The health URL that it follows: write or read.
  check: write
  service:
    type: LoadBalancer
    # With 0, Kubernetes chooses the port.
    nodePort: 0
    annotations: {}

# With externalStore, the Service isthmus-health, at whose port 9090 a load balancer checks the site's health URLs. That port also
# serves the metrics without a login, so admit only the balancer, in networkPolicy.healthFrom. See docs/guides/ceph-or-aws.md.
healthService:
  enabled: false
  service:
    type: LoadBalancer
    # With 0, Kubernetes chooses the port.
    nodePort: 0
    annotations: {}

# The Service isthmus-s3-failover, which leads this cluster's pods to a site that accepts writes, and prefers this one. Set it at
# every site, because it also adds its name to the S3 certificate. See docs/guides/team-buckets.md.
failoverService:
  # The S3 endpoints of the other sites, such as [s3.ams.example.org:9000]. Default: no such Service.
  peers: []

# A CronJob that runs `isthmus failover drill run` as the user admin. See docs/guides/drills.md.
drills:
  # A cron schedule, such as "0 9 * * 2". Default: no drills.
  schedule: ""
  # The arguments of the command, such as [ams, --type, switchover].
  args: []
  # A ConfigMap whose ca.crt has the CAs of the S3 certificate and of --through. Default: ca.crt of the S3 certificate's Secret.
  caConfigMap: ""

# An Ingress for S3. Allow the controller's namespace in networkPolicy.s3Namespaces.
ingress:
  enabled: false
  className: ""
  hosts: []
  # The Secret with the certificate that the controller presents.
  tlsSecret: ""
  # These are added to, or replace, the annotations that the chart sets for ingress-nginx.
  annotations: {}

# An HTTPRoute for S3, with a BackendTLSPolicy (Gateway API 1.4 or later) unless s3.tls.enabled is false. Allow the
# namespace of the gateway's pods in networkPolicy.s3Namespaces.
gateway:
  enabled: false
  #   - {name: public, namespace: gateways, sectionName: https}
  parentRefs: []
  hostnames: []
  # A ConfigMap with the CA of the S3 certificate in ca.crt. Required unless that certificate is generated.
  caConfigMap: ""

# The web console, which every store pod serves on port 9080 with the S3 certificate. Allow its clients in
# networkPolicy.consoleNamespaces or consoleCidrs. `kubectl port-forward` needs neither.
console:
  enabled: false
  # The address at which browsers reach the console, such as https://console.example.org. Default: console.ingress.host.
  url: ""
  # The S3 address in shared links. Default: the first of ingress.hosts, or else the Service isthmus-s3.
  s3Url: ""
  # How long a login lasts, up to a day.
  sessionSeconds: 28800
  # A Secret whose key sessionKey has at least 32 random bytes, which protect the login cookies.
  # Default: a key is generated once, in the Secret isthmus-console.
  existingSecret: ""
  service:
    type: ClusterIP
    # With 0, Kubernetes chooses the port.
    nodePort: 0
    annotations: {}
  ingress:
    enabled: false
    className: ""
    # It must differ from the hosts of S3. Browsers are expected to use HTTPS, unless console.url says otherwise.
    host: ""
    tlsSecret: ""
    annotations: {}
  # Login through an OpenID Connect provider.
  oidc:
    # The name of the entry in store.config.web_identities that verifies the provider's tokens and assigns policies.
    webIdentity: ""
    clientId: ""
    # A Secret with the key clientSecret. A public client needs none.
    existingSecret: ""
    # A ConfigMap with the provider's CA in ca.crt, which is mounted as /etc/isthmus-oidc-ca/ca.crt.
    caConfigMap: ""
    # Scopes to request besides openid, such as groups.
    scopes: []

# Your own certificates for mutual TLS, as two Secrets with tls.crt, tls.key and ca.crt. Set both or neither.
# Default: the certificates are generated once, or issued by cert-manager.
tls:
  replicatorExistingSecret: ""
  storeExistingSecret: ""

certManager:
  enabled: false
  # An issuer that supports URI names and fills in ca.crt, as {kind, name}. Default: a new self-signed CA.
  issuerRef: {}

# Runs several replicators that share a PostgreSQL journal. Set either existingSecret or cloudNativePG.enabled.
ha:
  enabled: false
  replicas: 2
  # A Secret with the keys uri and ca.crt.
  existingSecret: ""
  # Creates the database. The CloudNativePG operator must be installed.
  cloudNativePG:
    enabled: false
    # With three, every commit reaches a standby. With two, it does while the standby is up, which needs CloudNativePG 1.25.
    instances: 3
    size: 2Gi
    operatorNamespace: cnpg-system

store:
  # Further keys for the `store` section of the configuration file, such as region, policies, tiers or disable_admin_api.
  # `parity` applies to pool 1, and cannot change after installation.
  config: {}
  # If false, a drain waits until you delete the store's pod. On a single node, an eviction interrupts S3.
  allowEviction: true
  resources:
    requests: {cpu: 500m, memory: 512Mi}
    limits: {memory: 2Gi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  serviceAccountAnnotations: {}
  extraEnv: []
  # Volumes for the files that `config` names.
  extraVolumes: []
  extraVolumeMounts: []

# The Job that creates missing Secrets is scheduled like the replicator.
replicator:
  # Lets an upgrade replace a pod that is not Ready. `helm install` and Flux do that anyway for a new site; set it with Argo CD
  # or `helm template`. It cannot be unset. For an installed site, see docs/operations/kubernetes.md.
  replaceUnready: false
  # The volume of the SQLite journal, which ha does not use. It cannot change after installation.
  journal:
    size: 1Gi
    # Default: drives.storageClass.
    storageClass: ""
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  podLabels: {}
  podAnnotations: {}
  serviceAccountAnnotations: {}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# The policies select only the pods of this chart.
networkPolicy:
  enabled: true
  # Namespaces that may use S3, in addition to those with the label replication.isthmus.dev/s3-client=true.
  s3Namespaces: []
  # Networks that may use S3, for a Service of type LoadBalancer or NodePort.
  s3Cidrs: []
  # Namespaces and networks that may use the console, such as the namespace of the ingress controller.
  consoleNamespaces: []
  consoleCidrs: []
  # The namespace that may scrape metrics.
  monitoringNamespace: monitoring
  # NetworkPolicy peers that may push Ceph's notifications to the Service isthmus-events, such as [{ipBlock: {cidr: 10.1.0.0/24}}].
  eventsFrom: []
  # NetworkPolicy peers that may check the Service isthmus-health.
  healthFrom: []
  # Further egress rules, such as [{ports: [{port: 9092}]}]. By default, the store reaches only DNS.
  storeExtraEgress: []
  replicatorExtraEgress: []

monitoring:
  enabled: false
  # The PodMonitor and the alerts require the Prometheus Operator.
  podMonitor: true
  alerts: true
  # ConfigMaps for Grafana's dashboard sidecar.
  dashboards: true
  interval: 15s
  # Combines the series of idle links and small buckets. Use it above a few hundred links. It also applies without `enabled`.
  compactMetrics: false
  # The labels by which Prometheus selects PodMonitors and PrometheusRules.
  labels: {release: kube-prometheus-stack}

# Lets OpenShift assign the user and group of the pods.
openshift: false

teams:
  # Lets teams request buckets from their own namespaces, within a BucketClass. Installs ClusterRoles and an admission
  # policy, which needs Kubernetes 1.30 or later.
  enabled: false
  # Lets the pods of every namespace connect to S3 while teams are enabled, because a NetworkPolicy cannot follow a class's
  # patterns. If this is false, list or label each team's namespace as networkPolicy.s3Namespaces describes.
  admitAllNamespaces: true

crds:
  # Installs and upgrades the CRDs. Set it to false if another release in the cluster does.
  install: true
