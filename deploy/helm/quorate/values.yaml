# The settings of the chart. docs/kubernetes.md has the steps to install, resize and restore a cluster.

# The name of the StatefulSet, and the prefix of all other names, called NAME below. The default is the name of the
# release, followed by -quorate unless it contains that word.
fullnameOverride: ""

image:
  # deploy/package.sh writes the image. Load it on every node, or push it to your registry.
  repository: quorate
  # The default is the appVersion of the chart.
  tag: ""
  # Takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
# As [{name: registry-login}].
imagePullSecrets: []

# Three members tolerate one failure, five tolerate two. Changing this later needs `member add` or `member remove`.
members: 3
# Members that never vote, in the StatefulSet NAME-replica, with the service NAME-replica-client. They have the settings
# of the voters. Each needs `member add --replica`.
readReplicas: 0
# A member whose volume is empty or damaged replaces its former self. Members then never form a cluster by themselves:
# run `quoratectl member init` in every pod after the first install. See docs/self-repair.md.
selfRepair: true
# The members that should lead, by the numbers of their pods, as [0, 1].
preferredLeaders: []
# How long the history of etcd's keys is kept. "0" leaves compaction to the clients. `quoratectl retention set` keeps
# that of a prefix for longer.
autoCompactionRetention: 1h
# Further flags and variables of the members. The server refuses a flag together with its ETCD_* variable.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# The volume of each member. Kubernetes does not allow changing these values later.
storage:
  size: 20Gi
  # The default is the default class of the cluster.
  className: ""

# All keys are in memory. A member sizes its caches by the memory limit, or else by the memory of the node.
# That memory also limits the data of all APIs; docs/limits.md shows what fits.
resources:
  requests: {cpu: 250m, memory: 512Mi}

scheduling:
  # One member per node: required, preferred or none.
  antiAffinity: required
  # Equally many members in each zone: required, preferred or none.
  zoneSpread: preferred
  nodeSelector: {}
  nodeAffinity: {}
  tolerations: []
  priorityClassName: ""

podLabels: {}
podAnnotations: {}
# For all pods of the chart. Set a field to null to remove it, for example where the platform assigns the user.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# How long a voter's pod stays unready after its start, although it serves. Rollouts and drains wait for that. It must
# exceed the time for which DNS caches a name, or they can stop a member before the others have found each other.
readinessDelaySeconds: 35

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# A job that refuses upgrades and rollbacks that would take the majority. It must reach port 2381 of the members.
# Helm's --no-hooks skips it once.
upgradeCheck:
  enabled: true
  # How long the same members must have been ready, in addition to readinessDelaySeconds. The sum exceeds the pause
  # between two restarts of a rollout.
  stableFor: 15s
  podLabels: {}
  podAnnotations: {}
  resources:
    requests: {cpu: 50m, memory: 64Mi}

# The service NAME-client, which has a port for each API and selects the members that are ready.
service:
  type: ClusterIP
  annotations: {}

tls:
  # secrets:      you create the two secrets below, each with ca.crt, tls.crt and tls.key.
  # cert-manager: cert-manager creates and renews them.
  # none:         no TLS. Every pod that reaches the peer port can read and change everything.
  mode: secrets
  # The certificate of the members. The default is NAME-server.
  serverSecret: ""
  # The certificate of the user root, which backups use. The default is NAME-client.
  clientSecret: ""
  # Clients of all APIs need a certificate. If you turn this off, enable authentication. Members always need one.
  clientCertAuth: true
  certManager:
    # An issuer that fills in ca.crt, as {name: acme, kind: ClusterIssuer}. The default is a new CA for this release.
    # Every certificate of this issuer for NAME-0.NAME.NAMESPACE.svc is accepted as that of a member.
    issuerRef: {}
    # Further names and addresses of the members, such as those of a load balancer.
    extraDnsNames: []
    extraIpAddresses: []
clusterDomain: cluster.local

# In an advertiseUrl, $(POD_NAME) stands for the name of each pod. The default is the pod's name in the cluster's DNS,
# $(POD_NAME).NAME.NAMESPACE.svc.
etcd:
  port: 2379
  advertiseUrl: ""

redis:
  enabled: false
  port: 6379
  # The address that Sentinel and cluster clients are given.
  advertiseUrl: ""
  # Appear as a Redis Cluster with one shard.
  clusterMode: false
  # Until `quoratectl auth enable`, refuse clients in other pods that have no certificate.
  protectedMode: true

zookeeper:
  enabled: false
  port: 2181
  # List the members in /zookeeper/config. Curator clients switch to these addresses, so all must be able to reach them.
  advertise: false
  advertiseUrl: ""
  # Until `quoratectl auth enable`, refuse clients in other pods that have neither a certificate nor a SASL login.
  protectedMode: true

dynamodb:
  enabled: false
  port: 8000
  # Until `quoratectl auth enable`, refuse clients in other pods that have no certificate.
  protectedMode: true

# See docs/backups.md.
backup:
  # none, continuous (a Deployment that saves the log every second) or periodic (a CronJob that saves snapshots).
  mode: none
  continuous:
    # The interval between bases.
    every: 1h
    # How far back moments can be restored.
    retain: 48h
    # The interval between uploads of the log, from 100ms to 1m. The default is 1s.
    uploadInterval: ""
  periodic:
    schedule: "0 * * * *"
    keep: 48
    # A backup that hangs must not prevent the next ones. Raise this if a snapshot takes hours.
    activeDeadlineSeconds: 10800
  # A CronJob that checks that the backup can be restored.
  verify:
    # As "30 3 * * *". Without it, there is no such job.
    schedule: ""
    # For encrypted backups: a secret whose entry backup.key is the private key of age.
    identitySecret: ""
    # Further flags of `backup verify`, as --all or --max-age=3h.
    extraArgs: []
  # Public keys of age. Without any, backups are not encrypted.
  encryptTo: []
  bucket:
    # As s3://BUCKET/PREFIX. Without it, backups go to the volume below.
    url: ""
    region: ""
    # Another S3 server, as https://minio.example:9000.
    endpoint: ""
    # A secret whose entries become variables: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
    credentialsSecret: ""
    # A config map whose entry ca.crt has the CA of a private S3 server. It replaces the public CAs of the image.
    caConfigMap: ""
  volume:
    # The default is a new claim NAME-backup, which `helm uninstall` keeps.
    existingClaim: ""
    size: 50Gi
    className: ""
  # Further flags of `backup run`.
  extraArgs: []
  # The remaining settings apply to the jobs that verify and restore, too.
  # With authentication but without client certificates, set QUORATECTL_USER to root:PASSWORD from a secret.
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  # An existing service account, for a web identity instead of credentialsSecret.
  serviceAccountName: ""
  resources: {}
  nodeSelector: {}
  tolerations: []

# Restores a backup, and raises the revision. Follow the steps in docs/kubernetes.md.
restore:
  # none; stop, which stops members and backups; or run, which also restores into a new volume for the first member.
  step: none
  # The source, if it is not this release's own backup: s3://BUCKET/PREFIX, which is read with the other settings of
  # backup.bucket, or an existing claim.
  fromUrl: ""
  fromClaim: ""
  # Instead of a backup, after the majority was lost: the pod whose data starts a new cluster, as NAME-2.
  fromPod: ""
  # One of several histories in the source, as `backup list` names it. Use --set-string.
  history: ""
  # As 2026-12-26T14:05:07Z. The default is the newest moment.
  time: ""
  # For encrypted backups: a secret whose entry backup.key is the private key of age.
  identitySecret: ""
  # Further flags of `backup restore`, as --revision=N.
  extraArgs: []

monitoring:
  # These two need the Prometheus Operator. Add the labels by which your Prometheus selects them.
  # With backups, this also adds what their alerts need. CronJobs need kube-state-metrics for that.
  podMonitor:
    enabled: false
    labels: {}
    # Grafana assumes this interval unless its data source sets another.
    interval: 15s
  # The alerts of deploy/alerts.yaml. They cover all namespaces, so enable them in one release only.
  prometheusRule:
    enabled: false
    labels: {}
  # A config map with deploy/grafana/quorate.json, for the sidecar of Grafana's chart.
  dashboard:
    enabled: false
    labels: {grafana_dashboard: "1"}
