# Roles and permissions. Anything that is not allowed is denied, and the most specific permission wins.
# yaml-language-server: $schema=../wampha/config/schema.json

realms:
  - name: factory
    uri_check: strict
    slow_clients: drop_oldest                # a slow client loses old events, but stays connected
    roles:
      # Machines publish measurements and register their own procedures.
      - name: machine
        permissions:
          - uri: factory.measured.*            # a prefix: everything that begins with "factory.measured."
            allow: {publish: true}
          - uri: factory.machine.*.stop        # a star in the middle matches any one component
            allow: {register: true}

      # Visitors may subscribe to measurements and ask for the time.
      - name: visitor
        permissions:
          - uri: factory.measured.*
            allow: {subscribe: true}
          - uri: factory.measured.pressure     # no star: exactly this topic; no `allow`, so it is denied
          - uri: factory.time
            match: exact                       # the default for a URI without stars
            allow: {call: true}

listeners:
  # Each listener assigns its own role: a Unix socket for the machines' gateway, a port for visitors.
  - endpoint: unix:/tmp/wampha-machines.sock:mode=600
    protocols: [rawsocket]
    auth: {anonymous: {role: machine}}
  - endpoint: tcp:8080:interface=127.0.0.1
    protocols: [websocket]
    auth: {anonymous: {role: visitor}}

limits:
  message_bytes_max: 1048576
  client_queue_bytes_max: 4194304

log:
  level: info
