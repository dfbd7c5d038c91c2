"""Provides assertions, bounded waits and progress output."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

# The default timeout allows for a host with far more runnable processes than cores.
TIMEOUT_SECONDS = 240
# Shorter waits are not logged.
QUIET_SECONDS = 5


class Failure(Exception):
    """An expectation was not met, or a command or request failed."""


def log(message: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {message}")


def expect(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)


def expect_refusal(action: Callable[[], object], reason: str) -> None:
    """Checks that the action fails with an error that contains the reason."""
    try:
        action()
    except Failure as error:
        expect(reason in str(error), f"expected the error {reason!r}, but got: {error}")
    else:
        raise Failure(f"expected the error {reason!r}, but the action succeeded")


def wait(description: str, probe: Callable[[], T | None], timeout: float = TIMEOUT_SECONDS, interval: float = 2) -> T:
    """Returns the probe's first true result. A probe that raises Failure is retried, and its last error is reported."""
    started = time.monotonic()
    deadline = started + timeout
    announced = False
    while True:
        try:
            if result := probe():
                return result
            last = f"the last result was {result!r}"
        except Failure as error:
            last = str(error)
        expect(time.monotonic() < deadline, f"timed out after {timeout} s waiting until {description}: {last}")
        if not announced and time.monotonic() - started > QUIET_SECONDS:
            log(f"  Waiting until {description}.")
            announced = True
        time.sleep(interval)


def hold(description: str, probe: Callable[[], object], seconds: float) -> None:
    """Checks that the probe's result stays true for some time."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        expect(probe(), f"expected for {seconds} s that {description}")
        time.sleep(1)
