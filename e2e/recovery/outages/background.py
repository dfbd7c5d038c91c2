"""Repeats the steps of clients beside the events."""

import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

# What a client does, and every how many seconds.
Step = tuple[Callable[[], object], float]


class Background:
    """Gives each step a thread. Steps with the same period begin at the same moment, so that they race."""

    def __init__(self, steps: Iterable[Step]) -> None:
        self._steps = list(steps)
        self._threads: list[threading.Thread] = []
        self._stopping = threading.Event()
        self._errors: list[Exception] = []

    @contextmanager
    def running(self) -> Iterator[None]:
        self._start()
        try:
            yield
        finally:
            self._stop()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Waits for the steps in progress, and begins no others during the body."""
        self._stop()
        yield
        self._start()

    def check(self) -> None:
        """Raises the first error of a step."""
        if self._errors:
            raise self._errors[0]

    def _start(self) -> None:
        self._stopping.clear()
        self._threads = [threading.Thread(target=self._repeat, args=step, daemon=True) for step in self._steps]
        for thread in self._threads:
            thread.start()

    def _stop(self) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join()
        self.check()

    def _repeat(self, action: Callable[[], object], period_seconds: float) -> None:
        try:
            while not self._stopping.wait(-time.time() % period_seconds):
                action()
        except Exception as error:
            self._errors.append(error)
