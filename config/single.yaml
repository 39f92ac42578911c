# A standalone node. Try it with: wampha run -c config/single.yaml
# yaml-language-server: $schema=../wampha/config/schema.json

realms:
  - name: realm1
    roles:
      - name: guest
        permissions:
          - uri: "*"
            allow: {call: true, register: true, publish: true, subscribe: true}

listeners:
  # WebSocket and RawSocket on one port. Remove ":interface=..." to accept clients from other machines.
  - endpoint: tcp:8080:interface=127.0.0.1
    auth: {anonymous: {role: guest}}
