"""Loses sites behind a load balancer, and checks that no acknowledged write is forgotten."""
