"""Run Wampha's Crossbar.io commands as `python -m crossbar`.

This module shares no file with Crossbar.io's package. If both are installed, Python prefers the package.
"""

if __name__ != "__main__":  # programs import `crossbar` to find out if Crossbar.io is installed
    raise ModuleNotFoundError("No module named 'crossbar'; Wampha provides only `python -m crossbar`", name="crossbar")

from wampha.cli import main

main(prog_name="crossbar")
