"""Parses the values of command-line options."""

import argparse
import re
import shutil
from pathlib import Path

from .network import Link


def size(text: str) -> int:
    if not (match := re.fullmatch(r"([1-9]\d*)([kmg]?)", text.lower())):
        raise argparse.ArgumentTypeError(f"expected a number such as 100, 4k, 16m or 2g, but got {text!r}")
    return int(match[1]) << {"": 0, "k": 10, "m": 20, "g": 30}[match[2]]


def link(text: str) -> Link | None:
    if text == "loopback":
        return None
    parsed = Link(*map(float, text.split(",")))
    if not (parsed.rtt_ms >= 0 and parsed.mbit > 0 and 0 <= parsed.loss_percent < 100):
        raise argparse.ArgumentTypeError(f"expected MS,MBIT,PERCENT such as 100,500,0.1, but got {text!r}")
    return parsed


def program(text: str) -> Path:
    if not (found := shutil.which(text)):
        raise argparse.ArgumentTypeError(f"{text!r} is not an executable file")
    return Path(found).resolve()
