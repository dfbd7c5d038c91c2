"""Measures what unchanged S3 clients see when a site is switched, killed or brought back."""
