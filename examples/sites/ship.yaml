# Each ship has this file, and runs the same programs. Only the hub sees the ship's name in topics and procedures.
realms:
  - name: realm1
    history:
      - {uri: log.*, ordered: true}   # up to 32 MiB of entries can wait for the line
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
    private_key: {env: SHIP_KEY}
    export:
      stored: [{uri: log.*, as: {env: "log.${SHIP}.*"}}]
      procedures: [{uri: engine.*, as: {env: "engine.${SHIP}.*"}}]
    import:
      stored: [{uri: {env: "orders.${SHIP}.*"}, as: orders.*}]
