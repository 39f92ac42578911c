"""Seeded publications of all sizes and protocols, compared with a model of the stores."""
