"""Checks whether real programs can open their data after a site is lost during a backlog."""
