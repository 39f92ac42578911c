# The image's default configuration: a standalone node without authentication, for development. To use your own:
#   docker run -p 8080:8080 -v wampha:/var/lib/wampha -v ./my-config.yaml:/etc/wampha/config.yaml:ro wampha
# An upgrade replaces this file, so it must keep its behavior. Begin your own file with: defaults: "0.15"
realms:
  - name: realm1
    roles:
      - name: anonymous
        permissions:
          - uri: "*"
            allow: {call: true, register: true, publish: true, subscribe: true}

listeners:
  - endpoint: tcp:8080
    auth: {anonymous: {role: anonymous}}
