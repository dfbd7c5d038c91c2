"""Parses the values of command-line options."""

import argparse
import re
import shutil
from pathlib import Path


def size(text: str) -> int:
    if not (match := re.fullmatch(r"([1-9]\d*)([kmg]?)", text.lower())):
        raise argparse.ArgumentTypeError(f"expected a number such as 100, 4k, 16m or 2g, but got {text!r}")
    return int(match[1]) << {"": 0, "k": 10, "m": 20, "g": 30}[match[2]]


def program(text: str) -> Path:
    if not (found := shutil.which(text)):
        raise argparse.ArgumentTypeError(f"{text!r} is not an executable file")
    return Path(found).resolve()
