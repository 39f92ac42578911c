"""Found a cluster, and choose the stored data that it starts with. Start with `bootstrap.py` and `data_choice.py`."""
