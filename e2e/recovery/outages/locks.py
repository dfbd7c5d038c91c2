"""Lets a client at each site compete for one lock, which it takes with a create-only PUT and releases with a DELETE."""

import os
import time
from contextlib import suppress

from harness.expect import Failure
from harness.s3 import translated_errors
from recovery.sites import Site

from .clients import APPLICATIONS, SHORT_TIMEOUT_SECONDS, connect
from .truth import Grant, Hold

LOCK_PERIOD_SECONDS = 1.5
# A request without an answer can leave a lock that nobody releases, so the clients move on to a new key.
KEY_SECONDS = 4 * LOCK_PERIOD_SECONDS


class Contender:
    def __init__(self, site: Site) -> None:
        self.holds: list[Hold] = []
        self._name = site.name
        self._s3 = connect(site.s3.port, SHORT_TIMEOUT_SECONDS)
        self._held: Hold | None = None

    def step(self) -> None:
        """Releases the lock, or tries to take it."""
        if self._held:
            self._release(self._held)
            self._held = None
        else:
            self._held = self.acquire(f"locks/{int(time.time() // KEY_SECONDS)}")

    def acquire(self, key: str | None = None) -> Hold | None:
        """Asks once for a lock, by default for one that nobody else knows."""
        token = os.urandom(8).hex()
        key = key or f"locks/{token}"
        asked = time.time()
        try:
            with translated_errors():
                self._s3.put_object(Bucket=APPLICATIONS, Key=key, Body=token, IfNoneMatch="*")
        except Failure:
            return None
        hold = Hold(key, Grant(self._name, asked, time.time()))
        self.holds.append(hold)
        return hold

    def _release(self, hold: Hold) -> None:
        """Sends one request, because a second one could remove the next holder's lock."""
        hold.released = time.time()
        with suppress(Failure), translated_errors():
            self._s3.delete_object(Bucket=APPLICATIONS, Key=hold.key)
