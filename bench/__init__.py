"""Benchmarks that compare wampha with Crossbar.io in one run. See `bench/README.md`."""
