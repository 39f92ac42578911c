"""The HTTP routes with which an operator changes something."""
