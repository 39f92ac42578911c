# All optional features enabled.
fullnameOverride: router
commonLabels: {team: messaging}
observers:
  autoscaling:
    enabled: true
    targetCPU: null
    metrics:
      - type: Pods
        pods: {metric: {name: wampha_sessions}, target: {type: AverageValue, averageValue: "20000"}}
service:
  type: LoadBalancer
  annotations: {example.org/idle-timeout: "3600"}
  externalTrafficPolicy: Local
  loadBalancerClass: example.org/tcp
  loadBalancerSourceRanges: [192.0.2.0/24]
listeners: {wamp: {port: 8080, nodePort: 30080, auth: {anonymous: {role: anonymous}}}}
ingress: {enabled: true, path: /}
httpRoute: {enabled: true, parentRefs: [{name: gateway, namespace: infra}], hostnames: [wamp.example.org], annotations: {a: b}}
networkPolicy:
  clients: [{namespaceSelector: {matchLabels: {wamp: "yes"}}}]
  monitoring: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
  extraEgress: [{to: [{ipBlock: {cidr: 192.0.2.0/24}}]}]
monitoring:
  podMonitor: {enabled: true, labels: {release: prometheus}}
  serviceMonitor: {enabled: true, interval: 30s}
  rules: {enabled: true, labels: {release: prometheus}, alertLabels: {team: messaging}}
  dashboard: {enabled: true, annotations: {grafana_folder: WAMP}}
nodeSelector: {kubernetes.io/arch: amd64}
tolerations: [{key: wamp, operator: Exists, effect: NoSchedule}]
affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: Exists}]}]}}}
priorityClassName: important
serviceAccount: {name: router-pods, annotations: {a: b}}
podAnnotations: {a: b}
podLabels: {c: d}
extraEnv: [{name: TZ, value: UTC}]
extraVolumes: [{name: extra, emptyDir: {}}]
extraVolumeMounts: [{name: extra, mountPath: /extra}]
extraContainers:
  - name: helper
    image: example.org/helper:1
    securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
test: {env: {WAMPHA_TICKET: {secret: tickets, key: tester}}}
persistence: {enabled: true, size: 10Gi, storageClass: fast}
