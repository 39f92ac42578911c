# Values for the Helm release `router`, so that the observers of sidecar.yaml can join it.
peerTls: {existingSecret: voters-tls}

# Allow links in both directions. With `config.node.workers`, also list the workers' ports, which follow 8071.
networkPolicy:
  extraIngress:
    - from: [{podSelector: {matchLabels: {wampha/observer-of: router}}}]
      ports: [{port: 8071, protocol: TCP}]
  extraEgress:
    - to: [{podSelector: {matchLabels: {wampha/observer-of: router}}}]
      ports: [{port: 8071, protocol: TCP}]
