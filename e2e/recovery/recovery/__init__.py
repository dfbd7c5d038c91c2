"""A seeded black-box test of recovery. docs/design/testing.md describes it."""
