"""Measures a four-node store under load."""
