"""The files in `node.data_dir`, and backups. Start with `journal.py`; `storage.py` adds what a voter needs."""
