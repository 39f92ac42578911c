realms:
  - name: shop
    # Ordered histories and queues recognize a repeated key.
    history: [{uri: orders.changed, limit: 10000, ordered: true}]
    queues: [{name: confirmations, uri: jobs.confirm, call: orders.confirm, timeout_s: 30}]
    roles:
      - name: visitor
        permissions: [{uri: orders.changed, allow: {subscribe: true}}]
      - name: backend
        permissions:
          - {uri: orders.changed, allow: {publish: true}}
          - {uri: jobs.confirm, allow: {publish: true}}
          - {uri: orders.confirm, allow: {register: true}}

listeners:
  - endpoint: tcp:8081:interface=127.0.0.1
    auth:
      anonymous: {role: visitor}
      ticket:
        principals:
          backend: {ticket: {env: BACKEND_TICKET}, role: backend}
