"""The process of one uplink. It passes chosen events and calls between this site and another."""
