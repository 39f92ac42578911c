"""The cases `backend-*` of `python -m bench`: calls to three copies of a backend, compared with HAProxy."""
