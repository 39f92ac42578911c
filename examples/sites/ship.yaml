# Each ship has this file, and runs the same programs. Only the hub sees the ship's name in topics and procedures.
realms:
  - name: realm1
    history:
      - {uri: log.*, ordered: true, limit: 50000}   # this many entries can wait for the line
      - {uri: orders.*, ordered: true}
    roles:
      - name: crew
        permissions: [{uri: "*", allow: {call: true, register: true, publish: true, subscribe: true}}]

listeners:
  - endpoint: tcp:8080:interface=127.0.0.1
    auth: {anonymous: {role: crew}}

uplinks:
  - urls: [{env: HUB_URL}]
    realm: realm1
    authid: {env: SHIP}
    ticket: {env: HUB_TICKET}
    export:
      stored: [{uri: log.*, as: {env: "log.${SHIP}.*"}}]
      procedures: [{uri: engine.*, as: {env: "engine.${SHIP}.*"}}]
    import:
      stored: [{uri: {env: "orders.${SHIP}.*"}, as: orders.*}]
