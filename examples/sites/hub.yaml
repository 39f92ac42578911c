# The office. One role serves all ships, and `{authid}` keeps each one within its own names.
realms:
  - name: realm1
    history:
      - {uri: log.*, ordered: true}
      - {uri: orders.*, ordered: true, age_s: 86400}   # no order arrives more than a day late
    roles:
      - name: ship
        relay: true
        permissions:
          - {uri: "log.{authid}.*", allow: {publish: true}}
          - {uri: "engine.{authid}.*", allow: {register: true}}
          - {uri: "orders.{authid}.*", allow: {subscribe: true}}
      - name: office
        permissions:
          - {uri: "*", allow: {call: true, publish: true, subscribe: true}}
          - {uri: wampha.uplink.*, allow: {subscribe: true}}   # the state of each line

listeners:
  - endpoint: tcp:8080:interface=127.0.0.1
    auth:
      anonymous: {role: office}
      cryptosign:
        principals:
          ship1: {authorized_keys: [{env: SHIP1_PUBLIC_KEY}], role: ship}
          ship2: {authorized_keys: [{env: SHIP2_PUBLIC_KEY}], role: ship}

monitoring: {show_clients: true}   # the dashboard lists the ships without a login
