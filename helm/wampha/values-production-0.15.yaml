# Values for a new production release. Pass this file as it is to `helm install` and to each `helm upgrade`, and your own
# values in a second file.
#
# Don't switch a running release to this file before you have read "Production values" in the README.

# Stored data survives a stop of all pods. Unlike `auto`, this value also works with `helm template`.
persistence: {enabled: true}

# Voters never share a machine, so each needs its own. The same holds for observers.
# If pods stay Pending, see docs/operate/kubernetes.md#machines.
antiAffinity: hard
topologySpread: {host: DoNotSchedule}

# A node needs 2 GiB if all queues fill (docs/operate/sizing.md#memory). The request reserves all of that on its machine.
voters:
  resources: {requests: {memory: 2Gi}, limits: {memory: 2Gi}}
observers:
  resources: {requests: {memory: 2Gi}, limits: {memory: 2Gi}}

config:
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
