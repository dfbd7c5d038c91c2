"""Finds what would break a scenario, without a cluster."""
