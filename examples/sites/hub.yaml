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
      ticket:
        principals:
          ship1: {ticket: {env: SHIP1_TICKET}, role: ship}
          ship2: {ticket: {env: SHIP2_TICKET}, role: ship}

monitoring: {show_clients: true}   # the dashboard lists the ships without a login
