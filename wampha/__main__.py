"""Run the `wampha` command as `python -m wampha`."""

from wampha.cli import main

main(prog_name="wampha")
