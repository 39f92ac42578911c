# Configuration for all three nodes. Each node's name and address come from the environment (docker-compose.yml).
# yaml-language-server: $schema=../../wampha/config/schema.json
node:
  name: {env: NODE}
  run_dir: /run/wampha
  data_dir: /var/lib/wampha

cluster:
  name: compose
  listen: tcp:8071
  advertise: {env: ADVERTISE}
  secret: {env: SECRET}
  voters:
    - {name: node-0, address: "node-0:8071"}
    - {name: node-1, address: "node-1:8071"}
    - {name: node-2, address: "node-2:8071"}

monitoring:
  endpoint: tcp:9180

realms:
  - name: realm1
    roles:
      - name: anonymous
        permissions:
          - uri: "*"
            allow: {call: true, register: true, publish: true, subscribe: true}

listeners:
  - endpoint: tcp:8080
    # Docker picks the Compose network from these ranges. Only the load balancer and other containers in it reach this port.
    trusted_proxies: {addresses: [10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, "fd00::/8"], header: proxy-protocol}
    # Only this machine's pages, because DNS rebinding defeats the default. Some WAMP libraries name the service as their origin.
    origins: ["*://localhost:*", "*://*.localhost:*", "*://127.0.0.1:*", "*://[::1]:*", "*://balancer:*"]
    auth: {anonymous: {role: anonymous}}
