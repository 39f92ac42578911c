"""A lamp that speaks MQTT.    python device.py [NAME [HOST:PORT]]"""

import json
import sys
from contextlib import suppress

from paho.mqtt import client as mqtt

name = sys.argv[1] if sys.argv[1:] else "kitchen"
host, port = (sys.argv[2] if sys.argv[2:] else "127.0.0.1:1883").split(":")

# Without a clean session, the router keeps the commands that arrive while the lamp is offline.
client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, f"lamp-{name}", clean_session=False)
client.will_set(f"lamps/{name}/status", "offline", qos=1, retain=True)


@client.connect_callback()
def connected(client, userdata, flags, reason, properties):
    print("connect:", reason, flush=True)
    client.subscribe(f"lamps/{name}/set", qos=1)  # each time, because the session is lost if its node dies
    client.publish(f"lamps/{name}/status", "online", qos=1, retain=True)


@client.message_callback()
def on_command(client, userdata, message):
    is_on = message.payload == b"on"
    print("the lamp is", "on" if is_on else "off", flush=True)
    client.publish(f"lamps/{name}/state", json.dumps({"on": is_on}), qos=1, retain=True)


client.connect_async(host, int(port))
with suppress(KeyboardInterrupt):  # the lamp then sends no DISCONNECT, so the router publishes its will
    client.loop_forever(retry_first_connection=True)
