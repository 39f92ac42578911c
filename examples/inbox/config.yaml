tokens:
  users:
    issuer: http://127.0.0.1:8090           # the development provider; the nodes get its keys by discovery
    audience: inbox
    authid_claim: email                     # the user's name
    require: {email_verified: true}         # otherwise a user could claim another's address
    role: user

listeners:
  - endpoint: tcp:8081:interface=127.0.0.1
    auth:
      ticket:
        tokens: [users]
        principals:
          backend: {ticket: {env: BACKEND_TICKET}, role: backend}

realms:
  - name: inbox
    roles:
      - name: user
        permissions:
          - {uri: "user.{authid}.inbox", allow: {subscribe: true}}
          - {uri: everyone, allow: {subscribe: true, presence: true}}
          - {uri: inbox.send, allow: {call: true}, disclose: {caller: true}}
      - name: backend
        permissions:
          - {uri: user.*, allow: {publish: true}}
          - {uri: everyone, allow: {publish: true}}
          - {uri: inbox.send, allow: {register: true}}
    history:
      - {uri: user.*, ordered: true, topic_limit: 500, event_bytes_max: 8192, limit: 100000, bytes_max: 50000000}
      - {uri: everyone, ordered: true, limit: 100}
    presence:
      - {uri: everyone, leave_s: 10}
    procedures:
      - {uri: inbox.send, repeatable: true}
    session_details: crossbar               # give each client the name of its node
