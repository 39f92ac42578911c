# An encrypted listener behind a gateway with a BackendTLSPolicy.
tls: {enabled: true, existingSecret: router-tls}
listeners: {wamp: {auth: {anonymous: {role: anonymous}}}}
httpRoute:
  enabled: true
  parentRefs: [{name: gateway}]
  hostnames: [wamp.example.org]
  backendTls: {hostname: wamp.example.org, caCertificateRefs: [{name: router-ca}]}
monitoring: {rules: {enabled: true}}
observers: {replicas: 2}
