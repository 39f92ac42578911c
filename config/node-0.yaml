# A three-node cluster on this machine. Start node-0.yaml, node-1.yaml and node-2.yaml, each with `wampha run -c FILE`.
# yaml-language-server: $schema=../wampha/config/schema.json

node:
  name: node-0

cluster:
  name: demo
  listen: tcp:8071:interface=127.0.0.1
  advertise: 127.0.0.1:8071
  # For development only. In production, use {env: WAMPHA_SECRET} or {file: /run/secrets/wampha}
  secret: only-for-this-machine
  voters:
    - {name: node-0, address: "127.0.0.1:8071"}
    - {name: node-1, address: "127.0.0.1:8072"}
    - {name: node-2, address: "127.0.0.1:8073"}

realms:
  - name: realm1
    roles:
      - name: anonymous
        permissions:
          - uri: "*"
            allow: {call: true, register: true, publish: true, subscribe: true}

listeners:
  - endpoint: tcp:8081:interface=127.0.0.1
    auth: {anonymous: {role: anonymous}}

monitoring:
  endpoint: tcp:9181:interface=127.0.0.1 # health, metrics and dashboard: http://127.0.0.1:9181
