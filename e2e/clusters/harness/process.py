"""Runs commands with a timeout, and functions in parallel."""

import shlex
import subprocess
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

from .expect import Failure

T = TypeVar("T")
R = TypeVar("R")


def run(*command: str | Path, stdin: str = "", check: bool = True, timeout: float = 600) -> str:
    """Returns a command's standard output. With `check=False`, a failed command returns both output streams."""
    shown = shlex.join(map(str, command))
    try:
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=timeout, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Failure(f"cannot run `{shown}`: {error}") from error
    if result.returncode == 0:
        return result.stdout
    output = result.stdout + result.stderr
    if check:
        raise Failure(f"`{shown}` exited with {result.returncode}:\n{output[-4000:].strip()}")
    return output


def parallel(function: Callable[[T], R], items: Iterable[T], threads: int | None = None) -> list[R]:
    with ThreadPoolExecutor(threads) as pool:
        return list(pool.map(function, items))
