"""MQTT 3.1, 3.1.1 and 5.0 clients, each served as a WAMP session. README.md in this directory has the design."""
