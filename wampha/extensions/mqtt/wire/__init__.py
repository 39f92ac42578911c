"""Read and write MQTT's packets, without sockets or a clock. Section numbers are those of MQTT 5.0.

Start with `packets.py`.
"""
