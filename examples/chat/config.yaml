realms:
  - name: chat
    roles:                                  # a role may do only what it lists
      - name: member
        permissions:
          - uri: chat.say
            allow: {call: true}
            disclose: {caller: true}        # give the backend the caller's name; without this, it gets None
          - {uri: chat.history, allow: {call: true}}
          - {uri: chat.on.*, allow: {subscribe: true}}      # a final * matches any rest, including dots
      - name: reader
        permissions:
          - {uri: chat.history, allow: {call: true}}
          - {uri: chat.on.*, allow: {subscribe: true}}
      - name: backend
        permissions:
          - {uri: chat.*, allow: {register: true, publish: true, subscribe: true}}
          - {uri: wamp.subscription.get_events, allow: {call: true}}
    procedures: [{uri: chat.*, repeatable: true}]           # if the backend's node dies, repeat the running calls
    history: [{uri: chat.on.message, limit: 200, ordered: true}]    # every node stores the last 200 messages
    history_answer: list                    # return them as one list, newest first
    session_details: crossbar               # give each client the name of its node

listeners:
  - endpoint: tcp:8080:interface=127.0.0.1
    paths:                                  # WAMP is at /ws
      - {path: /, type: static, directory: www}
      - {path: /nodes.json, type: json, value: [ws]}        # the page's WebSocket URLs, relative or absolute
    auth:
      ticket:                               # a ticket is a password; `wampha hash` prints the ticket_hash line
        principals:
          alice:                            # password: wonderland
            role: member
            ticket_hash: $argon2id$v=19$m=19456,t=2,p=1$mD8fudbG2U3gMPcpYqyyMA$orpOu6jvA5uN6VeI4+6IsZKwc5DNulk3kDPD3qELZyo
          bob:                              # password: builder
            role: member
            ticket_hash: $argon2id$v=19$m=19456,t=2,p=1$hrEZ4ULreakCumG/7hSl4g$arSJrJpONaFc53tEL7G5r5vxeotSuM8XDEU0be/u6Xs
          guest:                            # password: guest
            role: reader
            ticket_hash: $argon2id$v=19$m=19456,t=2,p=1$mzTHoB0v52TJnxzsvne3rw$kNk1DoDIJh0xaROUXPL8uuUMwpzYnp87fulu4gsIx1Q

components:
  - name: backend
    class: backend.Backend                  # the node starts and connects this class from backend.py
    realm: chat
    role: backend
    run: one                                # on one node at a time, with failover

log: {format: text}                         # the default is JSON, except on a terminal
