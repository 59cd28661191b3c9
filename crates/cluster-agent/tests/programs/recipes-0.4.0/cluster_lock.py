"""A lock from Python that cannot be dropped unnoticed. It needs only the standard library.

    with hold("/run/cluster/admin", "compactor") as lock:
        for item in work:
            store.write(item, token=lock.check())

`check` confirms the term, so a program that hangs loses the lock, and learns so at its next step.
"""

import contextlib
import http.client
import json
import socket
import time
from collections.abc import Iterator
from dataclasses import dataclass


class LockError(Exception):
    """The lock was not acquired, or is lost."""


@dataclass(frozen=True)
class Lock:
    admin: str
    name: str
    token: int

    def check(self, seconds: float = 0.5) -> int:
        """Returns the fencing token if the lock is ours for that much longer, and raises otherwise."""
        asked = time.monotonic()
        try:
            with _post(self.admin, "/lock/left", 5, name=self.name, token=self.token) as answer:
                valid_until = asked + json.load(answer)["left_ms"] / 1000
        except (OSError, http.client.HTTPException) as error:
            raise LockError(f"{self.name} is lost: {error}") from error
        if valid_until <= time.monotonic() + seconds:
            raise LockError(f"{self.name} is lost, or valid for less than {seconds} s")
        return self.token


@contextlib.contextmanager
def hold(admin: str, name: str) -> Iterator[Lock]:
    """Waits for the lock. A block that ends without an error has held it throughout."""
    # Closing the response releases the name, so it stays open for the whole block.
    with _post(admin, "/lock", None, name=name, confirm=True) as events:
        held = next((line for line in events if line.startswith(b"data:")), None)
        if held is None:
            raise LockError(f"{name} was not acquired: the agent has stopped")
        lock = Lock(admin, name, json.loads(held.removeprefix(b"data:"))["token"])
        lock.check()
        yield lock
        lock.check(0)


@contextlib.contextmanager
def _post(admin: str, path: str, timeout: float | None, **body: object) -> Iterator[http.client.HTTPResponse]:
    with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(timeout)
        connection.sock.connect(admin)
        connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
        with connection.getresponse() as response:
            if response.status != http.HTTPStatus.OK:
                raise LockError(json.load(response)["error"])
            yield response
