"""The directory of the script `main.py`. Under this package's name, Python imports `extensions/web/child/`."""
