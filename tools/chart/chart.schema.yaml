# JSON Schema of the chart's own values. tools/chart/generate.py adds wampha's settings and the descriptions from values.yaml,
# forbids unknown keys, and writes wampha/values.schema.json.
$defs:
  text: &text {type: string}
  flag: &flag {type: boolean}
  seconds: &seconds {type: integer, minimum: 0, maximum: 3600}
  free: &free {type: object}
  list: &list {type: array, items: {type: object}}
  names: &names {type: array, items: {type: string, minLength: 1}}
  texts: &texts {type: object, additionalProperties: {type: string}}
  secret: &secret {type: string, pattern: "^([a-z0-9]([a-z0-9.-]*[a-z0-9])?)?$", maxLength: 253}
  duration: &duration {type: string, pattern: "^([0-9]+(h|m|s))+$"}
  resources: &resources
    properties: {requests: {type: object}, limits: {type: object}, claims: {type: array}}
  listener: &listener {type: string, minLength: 1}
  fromSecret: &fromSecret
    type: object
    propertyNames: {pattern: "^[A-Za-z_][A-Za-z0-9_]*$"}
    additionalProperties:
      required: [secret, key]
      properties: {secret: {type: string, minLength: 1}, key: {type: string, minLength: 1}}
  issuer: &issuer
    properties: {name: {type: string}, kind: {type: string}, group: {type: string}}
  certManager: &certManager
    properties: {enabled: *flag, issuerRef: *issuer, duration: *duration, renewBefore: *duration}
  probe: &probe
    properties:
      initialDelaySeconds: *seconds
      periodSeconds: {type: integer, minimum: 1, maximum: 300}
      timeoutSeconds: {type: integer, minimum: 1, maximum: 300}
      failureThreshold: {type: integer, minimum: 1, maximum: 1000}
      successThreshold: {const: 1}
  monitor: &monitor
    properties: {enabled: *flag, interval: *duration, labels: *texts}
  spread: &spread {enum: ["", ScheduleAnyway, DoNotSchedule]}

properties:
  nameOverride: {type: string, maxLength: 40, pattern: "^([a-z]([a-z0-9-]*[a-z0-9])?)?$"}
  fullnameOverride: {type: string, maxLength: 40, pattern: "^([a-z]([a-z0-9-]*[a-z0-9])?)?$"}
  clusterDomain: {type: string, pattern: "^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$"}
  ipv6: *flag
  commonLabels: *texts
  image:
    properties:
      repository: {type: string, minLength: 1}
      tag: {type: string, pattern: "^([A-Za-z0-9_][A-Za-z0-9_.-]{0,127})?$"}
      digest: {type: string, pattern: "^(sha256:[0-9a-f]{64})?$"}
      pullPolicy: {enum: [Always, IfNotPresent, Never]}
      pullSecrets: *list
  voters:
    properties:
      replicas: {enum: [1, 3, 5]}
      resources: *resources
  persistence:
    properties:
      enabled: {enum: [true, false, auto]}
      size: {type: string, pattern: "^[1-9][0-9]*(\\.[0-9]+)?[MGT]i?$"}
      storageClass: *secret
  observers:
    properties:
      replicas: {type: integer, minimum: 0, maximum: 100}
      resources: *resources
      autoscaling:
        properties:
          enabled: *flag
          minReplicas: {type: integer, minimum: 1, maximum: 100}
          maxReplicas: {type: integer, minimum: 1, maximum: 100}
          targetCPU: {type: [integer, "null"], minimum: 1, maximum: 1000}
          metrics: *list
  tls:
    properties:
      enabled: *flag
      existingSecret: *secret
      clientCertificates: {enum: [none, optional, required]}
      minimumVersion: {anyOf: [{enum: ["1.2", "1.3"]}, {enum: [1.2, 1.3]}]}
      certManager:
        properties: {enabled: *flag, issuerRef: *issuer, serviceNames: *flag, dnsNames: *names, duration: *duration, renewBefore: *duration}
  peerTls:
    properties:
      enabled: *flag
      existingSecret: *secret
      mode: {enum: [allow, prefer, require]}
      perNode: *flag
      validityDays: {type: integer, minimum: 1, maximum: 36500}
      certManager: *certManager
  clusterSecret:
    properties:
      existingSecret: *secret
      key: {type: string, pattern: "^[A-Za-z0-9._-]+$"}
      oldKey: {type: string, pattern: "^[A-Za-z0-9._-]*$"}
      optional: *flag
  secrets:
    properties:
      env: *fromSecret
      files:
        type: object
        propertyNames: {pattern: "^[a-z0-9]([a-z0-9-]{0,40}[a-z0-9])?$"}
        additionalProperties: {type: string, minLength: 1}
      mustExist: *flag
  service:
    properties:
      type: {enum: [ClusterIP, NodePort, LoadBalancer]}
      annotations: *texts
      externalTrafficPolicy: {enum: [Cluster, Local]}
      ipFamilyPolicy: {enum: ["", SingleStack, PreferDualStack, RequireDualStack]}
      loadBalancerClass: *text
      loadBalancerSourceRanges: *names
  ingress:
    properties:
      enabled: *flag
      className: *text
      listener: *listener
      annotations: *texts
      hosts: {type: array, minItems: 1, items: {type: string, minLength: 1}}
      path: &path {type: string, pattern: "^/"}
      pathType: {enum: [Exact, Prefix, ImplementationSpecific]}
      tls: *list
  httpRoute:
    properties:
      enabled: *flag
      parentRefs: *list
      hostnames: *names
      listener: *listener
      backendTls:
        properties:
          hostname: {type: string, minLength: 1}
          caCertificateRefs:
            type: array
            minItems: 1
            items:
              required: [name]
              properties: {group: *text, kind: {type: string, minLength: 1}, name: {type: string, minLength: 1}}
          wellKnownCACertificates: {type: string, minLength: 1}
          subjectAltNames: *list
      path: *path
      pathType: {enum: [Exact, PathPrefix]}
      timeout: {type: string, pattern: "^([0-9]{1,5}(h|m|s|ms)){0,4}$"}
      annotations: *texts
  networkPolicy:
    properties: {enabled: *flag, clients: *list, monitoring: *list, extraIngress: *list, extraEgress: *list}
  monitoring:
    properties:
      podMonitor: *monitor
      serviceMonitor: *monitor
      rules:
        properties: {enabled: *flag, labels: *texts, alertLabels: *texts}
      dashboard:
        properties: {enabled: *flag, labels: *texts, annotations: *texts}
  configCheck:
    properties: {enabled: *flag}
  podDisruptionBudget:
    properties: {enabled: *flag}
  antiAffinity: {enum: [soft, hard, none]}
  affinity: *free
  topologySpread:
    properties: {zone: *spread, host: *spread}
  nodeSelector: *texts
  tolerations: *list
  priorityClassName: *text
  updateStrategy: {enum: [RollingUpdate, OnDelete]}
  minReadySeconds: *seconds
  preStopSeconds: *seconds
  serviceAccount:
    properties: {create: *flag, name: *text, annotations: *texts}
  podSecurityContext: *free
  securityContext: *free
  podAnnotations: *texts
  podLabels: *texts
  extraEnv: *list
  extraVolumes: *list
  extraVolumeMounts: *list
  extraContainers: *list
  probes:
    properties: {startup: *probe, readiness: *probe, liveness: *probe}
  test:
    properties:
      realm: {type: string, minLength: 1}
      listener: *listener
      prefix: {type: string, minLength: 1}
      authid: *text
      env: *fromSecret
      certificateSecret: *secret
