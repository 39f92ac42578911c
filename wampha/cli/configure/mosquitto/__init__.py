"""Convert the files of Mosquitto 2 for `wampha convert`. The result never grants more than the original.

Start with `conversion.py`.
"""
