"""Load one YAML file, validate it as a whole, and turn it into a frozen `Settings` object."""
