"""Benchmarks for sites with many buckets, clients or nodes."""
