"""Runs moto on a free port until standard input closes, with the documented habits of AWS that moto lacks.

Every bucket encrypts with SSE-S3 unless it has another default, and version IDs are not UUIDs.
Times are whole seconds in moto already. All writes of the key `stopped-clock` happen in the same second.
"""

import secrets
import sys
from datetime import UTC, datetime
from typing import Any

from moto.s3.models import FakeBucket, FakeDeleteMarker, FakeKey
from moto.server import ThreadedMotoServer
from werkzeug.serving import WSGIRequestHandler

SSE_S3 = {"Rule": {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}}
STARTED = datetime.now(UTC).replace(tzinfo=None)


def imitate_aws(model: Any) -> None:
    """Changes each new instance of one of moto's classes."""
    original = model.__init__

    def initialize(self: Any, *args: Any, **options: Any) -> None:
        original(self, *args, **options)
        if model is FakeBucket:
            self.encryption = SSE_S3
        elif self._version_id not in (None, "null"):
            self._version_id = f"{secrets.token_hex(7)}._{secrets.token_hex(8)}"
        if self.name == "stopped-clock":
            self.last_modified = STARTED

    model.__init__ = initialize


def identify_as_aws(handler: Any) -> None:
    """Adds the headers that every response of AWS has."""

    def send_response(self: Any, code: int, message: str | None = None) -> None:
        self.send_response_only(code, message)
        self.send_header("Date", self.date_time_string())
        self.send_header("Server", "AmazonS3")
        self.send_header("x-amz-request-id", secrets.token_hex(8).upper())

    handler.send_response = send_response


identify_as_aws(WSGIRequestHandler)
for changed in (FakeBucket, FakeDeleteMarker, FakeKey):
    imitate_aws(changed)
server = ThreadedMotoServer(ip_address="127.0.0.1", port=0)
server.start()
print("PORT", server.get_host_and_port()[1], flush=True)
sys.stdin.read()
