# Values for the production releases that were installed with this file. They do not change, so that an upgrade changes no
# pod's resources or placement. For a new release, use values-production-0.15.yaml.
#
# The manual also asks for the lines that begin with "#+ ". They are off because each can harm a running release:
# see "Production values" in the README.

# Stored data survives a stop of all pods.
persistence: {enabled: true}

# The voters spread evenly over the machines. With only two machines, even for a moment, two voters can share one.
# If pods stay Pending, see docs/operate/kubernetes.md#machines.
topologySpread: {host: DoNotSchedule}

# Voters never share a machine, so each needs its own. The same holds for observers.
#+ antiAffinity: hard

# The chart's default of 1 GiB is too small if all queues fill (docs/operate/sizing.md#memory).
#+ voters: {resources: {limits: {memory: 2Gi}}}
#+ observers: {resources: {limits: {memory: 2Gi}}}

config:
  # A newer value needs the new image first (docs/reference/defaults.md).
  defaults: "0.13"
  # Without these limits, one message can block a node (docs/operate/production.md#check-your-settings).
#+   limits:
#+     message_bytes_max: 1100000
#+     message_elements_max: 550000
#+     message_special_values_max: 10000
#+     options_bytes_max: 65536
#+     publish_receivers_max: 1000
#+     calls_bytes_max: 16777216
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
