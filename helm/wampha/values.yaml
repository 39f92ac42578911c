# Values of the wampha chart. The comment above each key is its text in README.md (`make chart` writes it there).

# Instead of `wampha` in names and labels. Two charts of one release, by `alias`, need one each: their services tell pods apart by it. It
# cannot change while the release lives
nameOverride: ""
# The name of all objects, and what nodes' names begin with; default: the release's name, with `-wampha` unless it has that in it. 40 characters at most
fullnameOverride: ""
# The domain of the cluster's own DNS
clusterDomain: cluster.local
# Whether everything listens on IPv6 (and, if the pods have both, on IPv4 too). Where pods have no IPv4, they never start without it
ipv6: false
# Labels of every object
commonLabels: {}

image:
  # Where the image is
  repository: wampha
  # Default: the chart's appVersion
  tag: ""
  # Instead of a tag: `sha256:...`
  digest: ""
  # When nodes of Kubernetes fetch it
  pullPolicy: IfNotPresent
  # Secrets for the registry: `[{name: ...}]`
  pullSecrets: []

voters:
  # How many nodes decide: 1, 3 or 5. It cannot change while the release lives; more clients are served by observers
  replicas: 3
  # What each asks for. A limit of CPU is left out on purpose: whoever is throttled loses its lease
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}

observers:
  # How many nodes serve clients without a vote; may change at any time
  replicas: 0
  # What each asks for
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}
  autoscaling:
    # Whether Kubernetes chooses how many there are; then `replicas` is not looked at, and an upgrade leaves their number alone
    enabled: false
    # The fewest
    minReplicas: 1
    # The most
    maxReplicas: 5
    # Per cent of the requested CPU that shall be used
    targetCPU: 60
    # Further metrics, as a HorizontalPodAutoscaler has them
    metrics: []

# wampha's own configuration (docs: `wampha schema`), less what the chart knows: names, addresses, listeners, TLS.
# Every scalar may be `{env: NAME}` or `{file: path}`, see `secrets`. Realms, roles, principals, some limits, drain and log reach running
# nodes; nothing is restarted for them (docs/guide/reload.md)
config:
  # `drain`: how a node stops; `workers`: processes that share its clients, for nodes that need more than one core
  node:
    drain: {spread_s: 10, answer_s: 2, deadline_s: 25}
  # `election_timeout_s`
  cluster: {}
  # The realms that clients can join, with roles and permissions
  realms:
    - name: realm1
      roles:
        - name: anonymous
          permissions:
            - uri: "*"
              allow: {call: true, register: true, publish: true, subscribe: true}
  # Bounds; the defaults suit most
  limits: {}
  # `level`, `format`
  log: {}
  # `show_clients`: whether the status page, which has no login, shows who is connected
  monitoring: {}

# Ports for clients by name; WebSocket and RawSocket share each. `port`, `auth` (wampha's, see docs/guide/authentication.md), and optionally
# `enabled`, `protocols`, `compression`, `tls` (default: `tls.enabled`), `nodePort`, `servicePort` (for clients that come by the service, e.g. 443),
# `appProtocol` (of the service; some gateways want `kubernetes.io/ws`), `trusted_proxies`: the ingress controller, gateway
# or balancer in front, whose clients have its address else, e.g. `{addresses: [10.244.0.0/16], header: x-forwarded-for}` with `protocols: [websocket]`.
# That is off unless given: nodes that are not upgraded yet know no such header, and refuse `proxy-protocol`. Anonymous clients are for trying out: `auth: {anonymous: {enabled: false}, ticket: ...}`
listeners:
  wamp:
    port: 8080
    auth:
      anonymous: {role: anonymous}

tls:
  # Whether clients' connections are encrypted
  enabled: false
  # A secret with `tls.crt` and `tls.key`, and `ca.crt` if clients show certificates; a renewed one is used without a restart
  existingSecret: ""
  # Whether clients show a certificate that `ca.crt` signed: `none`, `optional`, `required`
  clientCertificates: none
  # The oldest version of TLS
  minimumVersion: "1.2"
  certManager:
    # Whether cert-manager makes the secret
    enabled: false
    # Who signs: `{name, kind}`
    issuerRef: {}
    # Whether the names that the service has within the cluster are in it. Let's Encrypt and other public authorities sign none that has
    # them, and pods would wait for it: `false` there
    serviceNames: true
    # Further names in it
    dnsNames: []
    # How long it is valid
    duration: 2160h
    # How long before its end it is renewed
    renewBefore: 720h

peerTls:
  # Whether nodes encrypt what they say to each other, and prove who they are by certificates (TLS 1.3 both ways)
  enabled: true
  # A secret with `tls.crt`, `tls.key`, `ca.crt`; the certificate has every node's name (`NAME-0`, `NAME-observer-0`, ...) among its DNS names
  existingSecret: ""
  # Whether that secret has a pair of each node instead: `NAME-0.crt`, `NAME-0.key`, ...
  perNode: false
  # How long certificates are valid that the chart makes when nothing else is given
  validityDays: 3650
  certManager:
    # Whether cert-manager makes the secret
    enabled: false
    # The issuer: `{name, kind}`. Use a CA that signs only these nodes, because every certificate from it can join the cluster
    issuerRef: {}
    # How long it is valid
    duration: 2160h
    # How long before its end it is renewed
    renewBefore: 720h

# What nodes prove to each other that they know; needed without `peerTls`, where one is made unless `existingSecret` is given
clusterSecret:
  # A secret
  existingSecret: ""
  # Its key
  key: secret

secrets:
  # Environment variables from secrets, for `{env: NAME}`: `NAME: {secret: my-secret, key: ticket}`
  env: {}
  # Secrets as folders, for `{file: /etc/wampha-secrets/NAME/KEY}`: `NAME: my-secret`. What changes there is used without a restart
  files: {}
  # Whether an installation is refused while a secret that is named here or above is missing
  mustExist: true

service:
  # `ClusterIP`, `NodePort` or `LoadBalancer`. Clients may come to any node each time: no session affinity is needed
  type: ClusterIP
  # Annotations, e.g. of a cloud's load balancer (idle time-out at least an hour, or shorter than `config.limits.ping_interval_s` allows)
  annotations: {}
  # `Local` keeps clients' addresses
  externalTrafficPolicy: Cluster
  # For IPv4 and IPv6 in one cluster: `PreferDualStack` or `RequireDualStack`, with `ipv6`
  ipFamilyPolicy: ""
  # Which kind of load balancer
  loadBalancerClass: ""
  # Who may come
  loadBalancerSourceRanges: []

ingress:
  # Whether there is an Ingress, for WebSocket
  enabled: false
  # Which controller
  className: ""
  # Which listener it leads to
  listener: wamp
  # Annotations; these keep silent connections open for an hour at ingress-nginx. HAProxy's controller does so by itself, and has another
  # time only from its own ConfigMap (`timeout-tunnel`)
  annotations:
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "3600"
  # Host names
  hosts: [wamp.example.org]
  # Where WebSocket is: `/ws` and `/`, unless the listener has `paths`
  path: /ws
  # `Exact`, or `Prefix` for what is below it too, such as web pages
  pathType: Exact
  # `[{secretName, hosts}]`
  tls: []

httpRoute:
  # Whether there is an HTTPRoute (Gateway API), for WebSocket
  enabled: false
  # The gateways: `[{name, namespace, sectionName}]`
  parentRefs: []
  # Host names
  hostnames: []
  # Which listener it leads to
  listener: wamp
  # If that one is encrypted: how the gateway checks its certificate, as `validation` of a BackendTLSPolicy (Gateway API 1.4), which
  # is made for it: `{hostname: ..., caCertificateRefs: [{name: my-configmap}]}`, or `wellKnownCACertificates: System`
  backendTls: {}
  # Where WebSocket is
  path: /ws
  # `Exact`, or `PathPrefix` for what is below it too
  pathType: Exact
  # How long a connection may last; `0s`: for ever. Empty: the route says nothing, since GKE's gateways refuse one that does (docs/guide/proxies.md)
  timeout: 0s
  # Annotations
  annotations: {}

networkPolicy:
  # Whether only nodes reach nodes, and nodes reach nothing but each other and DNS
  enabled: true
  # Who may connect to listeners: entries of a NetworkPolicy's `from`; default: everybody
  clients: []
  # Who may read health and metrics, likewise; default: every pod of the cluster, and the kubelet
  monitoring: []
  # Further rules of ingress
  extraIngress: []
  # Further rules of egress
  extraEgress: []

monitoring:
  podMonitor:
    # Whether the Prometheus operator finds the nodes by a PodMonitor
    enabled: false
    # How often
    interval: 15s
    # Labels by which your Prometheus chooses
    labels: {}
  serviceMonitor:
    # The same by a ServiceMonitor; one of both is enough
    enabled: false
    # How often
    interval: 15s
    # Labels by which your Prometheus chooses
    labels: {}
  rules:
    # Whether there is a PrometheusRule: alerts, each with what to do (docs/guide/operations.md)
    enabled: false
    # Labels by which your Prometheus chooses
    labels: {}
    # Labels of each alert
    alertLabels: {}
  dashboard:
    # Whether there is a ConfigMap with a Grafana dashboard. It shows all clusters, so one release of those that a Grafana finds is enough
    enabled: false
    # Labels by which Grafana's sidecar chooses
    labels: {grafana_dashboard: "1"}
    # Annotations, e.g. the sidecar's folder
    annotations: {}

podDisruptionBudget:
  # Whether nodes of Kubernetes are emptied one wampha node at a time; for 3 and 5 voters, and for observers
  enabled: true

# Whether pods of one kind keep off each other's machines: `soft` (if possible), `hard` or `none`
antiAffinity: soft
# Instead of it, an affinity of your own
affinity: {}
topologySpread:
  # Whether they spread over zones: `ScheduleAnyway`, `DoNotSchedule` or empty
  zone: ScheduleAnyway
  # Whether they spread over machines
  host: ScheduleAnyway
# Where pods may run
nodeSelector: {}
# What they tolerate
tolerations: []
# How important they are
priorityClassName: ""
# `RollingUpdate`, or `OnDelete`: pods stay as they are until you delete them
updateStrategy: RollingUpdate
# Seconds that a node is ready before the next one is drained. If it fails meanwhile, the upgrade stops, but only from Kubernetes 1.34 on:
# older ones tell the next node to stop at once, and that one goes on for this time first
minReadySeconds: 5
# Seconds between the wish that a node stops and its drain: meanwhile services stop to send clients to it
preStopSeconds: 5

serviceAccount:
  # Whether there is an account for the pods; wampha never calls Kubernetes, and no token is mounted
  create: true
  # Its name
  name: ""
  # Annotations
  annotations: {}

# Of the pods; what is here satisfies Pod Security `restricted`. On OpenShift user and groups are left to it, unless you give others
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
# Of the containers, likewise
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# Annotations of pods
podAnnotations: {}
# Labels of pods
podLabels: {}
# Further environment variables
extraEnv: []
# Further volumes
extraVolumes: []
# Further mounts
extraVolumeMounts: []
# Further containers
extraContainers: []

probes:
  # Does the process listen for other nodes? Nobody is killed for waiting for them
  startup: {periodSeconds: 1, timeoutSeconds: 1, failureThreshold: 60}
  # Does it serve, and does it not drain?
  readiness: {periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 2}
  # Does its reactor turn? Nothing else
  liveness: {periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 3}

test:
  # The realm in which `helm test` publishes and calls
  realm: realm1
  # The listener that it uses; if it is not there, the first
  listener: wamp
  # What its topic and procedure begin with
  prefix: com.example.helm_test.
  # As whom, if not anonymously
  authid: ""
  # And by what: variables of the `wampha` command, e.g. `WAMPHA_TICKET: {secret: my-secret, key: ticket}`
  env: {}
  # A secret with `tls.crt` and `tls.key` that it shows, for `tls.clientCertificates: required`
  certificateSecret: ""
