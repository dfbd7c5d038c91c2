"""Checks that the product keeps what the last release's manual and manifests show. `bin/api-check` runs it."""

from pathlib import Path
from typing import Any, TypeAlias

Json: TypeAlias = Any
# The text of each file, by its path in the repository.
Files: TypeAlias = dict[str, str]

ROOT = Path(__file__).resolve().parents[2]
