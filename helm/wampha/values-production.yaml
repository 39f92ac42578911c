# Values for a new production release. Copy this file, and pass your copy to `helm install` and to each `helm upgrade`.
# A later chart may recommend other values here. "Authentication and TLS" in the README adds encryption for clients.

# Stored data survives a stop of all pods.
persistence: {enabled: true}

# A drain never puts two voters on one machine. If pods stay Pending, see "Machines" in the README.
topologySpread: {host: DoNotSchedule}

config:
  defaults: "0.13"
  realms:
    - name: realm1
      roles:
        - name: backend
          permissions:
            - {uri: "*", allow: {call: true, register: true, publish: true, subscribe: true}}

# Only `backend` may log in. Create its ticket first:
#   kubectl create secret generic tickets --from-literal=backend="$(openssl rand -hex 24)"
secrets: {files: {tickets: tickets}}
listeners:
  wamp:
    auth:
      anonymous: {enabled: false}
      ticket:
        principals:
          backend: {ticket: {file: /etc/wampha-secrets/tickets/backend}, role: backend}

test:
  authid: backend
  env: {WAMPHA_TICKET: {secret: tickets, key: backend}}
