# The smallest cluster, with all optional features disabled.
voters: {replicas: 1, resources: {}}
persistence: {enabled: false}
peerTls: {enabled: false}
networkPolicy: {enabled: false}
podDisruptionBudget: {enabled: false}
serviceAccount: {create: false}
antiAffinity: none
topologySpread: {zone: "", host: ""}
