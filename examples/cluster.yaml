# The configuration of `make cluster` and `make run`. It has an open realm for your own clients, and the example chat.

realms:
  - name: realm1
    roles:
      - name: anonymous
        permissions: [{uri: "*", allow: &everything {call: true, register: true, publish: true, subscribe: true}}]
      - name: operator                      # for the dashboard; no listener gives this role to a client
        permissions: [{uri: "*", allow: *everything, disclose: {caller: true}}]
    history:                                # for `make run`, the README and docs/build/failover.md
      - {uri: com.example.hello, limit: 10000, ordered: true}
      - {uri: com.example.orders.*, limit: 10000, ordered: true}
      - {uri: com.example.counter, limit: 10000, ordered: true}
    procedures:
      - {uri: com.example.add, repeatable: true}
      - {uri: com.example.deposit, repeatable: true}
      - {uri: com.example.square, repeatable: true}

  # The realm, logins and component of the chat are those of chat/config.yaml, which explains them.
  - name: chat
    roles:
      - name: member
        permissions:
          - uri: chat.say
            allow: {call: true}
            disclose: {caller: true}
          - {uri: chat.history, allow: {call: true}}
          - {uri: chat.on.*, allow: {subscribe: true}}
      - name: reader
        permissions:
          - {uri: chat.history, allow: {call: true}}
          - {uri: chat.on.*, allow: {subscribe: true}}
      - name: backend
        permissions:
          - {uri: chat.*, allow: {register: true, publish: true, subscribe: true}}
          - {uri: wamp.subscription.get_events, allow: {call: true}}
      - name: operator                      # the chat's backend needs the caller's name
        permissions: [{uri: "*", allow: *everything, disclose: {caller: true}}]
    procedures: [{uri: chat.*, repeatable: true}]
    history: [{uri: chat.on.message, limit: 200, ordered: true}]
    history_answer: list
    session_details: crossbar

listeners:
  - endpoint: tcp:8081:interface=127.0.0.1
    auth:
      anonymous: {role: anonymous}
      ticket: {principals: {shop: {ticket: demo, role: anonymous}}}
    paths:
      - {path: /ws, type: websocket}
      - {path: /, type: websocket}
      - {path: /chat, type: static, directory: chat/www}
      - {path: /chat/nodes.json, type: json, value: [ws]}
      - path: /chat/ws
        type: websocket
        auth:
          ticket:
            principals:
              alice:
                role: member
                ticket_hash: $argon2id$v=19$m=19456,t=2,p=1$mD8fudbG2U3gMPcpYqyyMA$orpOu6jvA5uN6VeI4+6IsZKwc5DNulk3kDPD3qELZyo
              bob:
                role: member
                ticket_hash: $argon2id$v=19$m=19456,t=2,p=1$hrEZ4ULreakCumG/7hSl4g$arSJrJpONaFc53tEL7G5r5vxeotSuM8XDEU0be/u6Xs
              guest:
                role: reader
                ticket_hash: $argon2id$v=19$m=19456,t=2,p=1$mzTHoB0v52TJnxzsvne3rw$kNk1DoDIJh0xaROUXPL8uuUMwpzYnp87fulu4gsIx1Q

components:
  - {name: backend, class: backend.Backend, realm: chat, role: backend, run: one, directory: chat}

monitoring:
  endpoint: tcp:9181:interface=127.0.0.1
  auth:
    operators: {admin: {ticket: demo, access: act, role: operator}}
    public_overview: true
