"""Measures what ordinary uploads cost on the link, and how long they wait."""
