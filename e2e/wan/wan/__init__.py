"""Measures replication over a link that delays, limits and drops IP packets."""
