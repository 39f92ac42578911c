# A standalone node for WAMP and MQTT clients. Try it with: wampha run -c config/mqtt.yaml
# yaml-language-server: $schema=../wampha/config/schema.json

realms:
  - name: realm1
    roles:
      - name: guest
        permissions:
          - uri: "*"
            allow: {call: true, register: true, publish: true, subscribe: true}

listeners:
  - endpoint: tcp:8080:interface=127.0.0.1
    auth: {anonymous: {role: guest}}
  # MQTT over TCP and WebSocket. Add a login before you remove ":interface=...".
  - endpoint: tcp:1883:interface=127.0.0.1
    protocols: [mqtt]
    auth: {anonymous: {role: guest}}
