"""Compares the Rust API, the OpenAPI document and the CRDs with those of earlier releases. `bin/api-check` runs it."""

from typing import Any, TypeAlias

Json: TypeAlias = Any
