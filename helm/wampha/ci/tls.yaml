# Certificates from Secrets; WebSocket with TLS, and plain RawSocket inside the cluster.
tls: {enabled: true, existingSecret: router-tls, clientCertificates: optional, minimumVersion: "1.3"}
peerTls: {existingSecret: node-tls, perNode: true}
clusterSecret: {existingSecret: cluster, key: token}
secrets:
  mustExist: false
  env: {DEVICE7_TICKET: {secret: tickets, key: device7}}
  files: {app: app-secrets}
listeners:
  wamp:
    port: 8443
    protocols: [websocket]
    auth:
      anonymous: null
      ticket:
        principals:
          device7: {ticket: {env: DEVICE7_TICKET}, role: anonymous}
      wampcra:
        users:
          joe: {secret: {file: /etc/wampha-secrets/app/joe}, role: anonymous}
  inside: {port: 8081, protocols: [rawsocket], tls: false, auth: {anonymous: {role: anonymous}}}
  unused: {enabled: false, port: 8082, auth: {}}
ingress: {enabled: true, className: nginx, hosts: [wamp.example.org], tls: [{secretName: wamp-example-org, hosts: [wamp.example.org]}]}
test: {authid: device7, env: {WAMPHA_TICKET: {secret: tickets, key: device7}}, certificateSecret: test-certificate}
