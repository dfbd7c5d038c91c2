"""Tests a four-node store under process and network failures."""
