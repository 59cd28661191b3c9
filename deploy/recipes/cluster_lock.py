"""A lock from Python that cannot be dropped unnoticed. It needs only the standard library.

    with hold("/run/cluster/admin", "compactor") as lock:
        for item in work:
            store.write(item, token=lock.check())

`check` renews the lock, so a program that hangs loses it, and learns so at its next step. Threads and child processes
may call `check` too. Only the process that acquired the lock releases it.

Child processes may be forked or spawned. The end of the block waits until the time that the workers' checks have
promised is over, and their later checks raise `LockError`. It does not wait for work on the thread that entered the
block, so finish your asyncio tasks within it.
"""

import contextlib
import http.client
import json
import math
import os
import secrets
import socket
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

# How long the agent may take to answer, in seconds, and how often a request is sent if its answer is lost or late.
_PATIENCE = 10
_ATTEMPTS = 3


class LockError(Exception):
    """The lock was not acquired, or is lost."""


@dataclass(frozen=True)
class Lock:
    """A held lock. It has no connection and never changes, so it can be shared, inherited and pickled."""

    admin: str
    name: str
    token: int
    _secret: str = field(repr=False)
    _owner: tuple[int, int] = field(repr=False)

    def check(self, seconds: float = 0.5) -> int:
        """Returns the fencing token if the lock is ours for that much longer, and raises otherwise."""
        # The block may end while another thread or process takes its step, so the release has to wait for that.
        is_worker = _caller() != self._owner
        latency = 0.05
        for _ in range(_ATTEMPTS):
            asked = _now()
            grant = self._renew(busy=seconds + latency if is_worker else 0)
            left = grant["left_ms"] / 1000
            took = _now() - asked
            if took + seconds < left and (took < latency or not is_worker):
                return self.token
            latency = 4 * max(latency, took)
        why = grant["stopping"] or "the ttl or the failure timeout is too short, or the agent or its voters are slow"
        raise LockError(f"{self.name} is valid for less than {seconds} s: {why}")

    def stopping(self) -> bool:
        """Renews the lock, and says whether the block should end for a shutdown or a change of roster."""
        return self._renew(busy=0)["stopping"] is not None

    def _renew(self, busy: float) -> dict[str, Any]:
        body = {"name": self.name, "secret": self._secret, "token": self.token, "busy_ms": _millis(busy)}
        return _post(self.admin, "/lock/renew", body, _PATIENCE, f"{self.name} is lost")


@contextlib.contextmanager
def hold(admin: str, name: str, *, ttl: float | None = None, timeout: float | None = None) -> Iterator[Lock]:
    """Waits for the lock at the agent's socket. A block that ends without an error has held it throughout.

    The lock is lost after `ttl` seconds without a `check`; the default is the agent's failure timeout. `timeout` limits
    the wait, and 0 makes one attempt; by default there is no limit. `ttl` must be longer than the time that you pass
    to `check`.
    """
    secret = secrets.token_hex(16)
    process = os.getpid()
    try:
        body = {"name": name, "secret": secret, "ttl_ms": _millis(ttl), "wait_ms": _millis(timeout)}
        patience = None if timeout is None else timeout + _PATIENCE
        grant = _post(admin, "/lock/acquire", body, patience, f"{name} was not acquired")
        lock = Lock(admin, name, grant["token"], secret, _caller())
        # The time in that answer counts from before the wait.
        lock.check(0)
        yield lock
        lock.check(0)
    finally:
        # A forked child leaves the block too, while its parent may still be in it.
        if os.getpid() == process:
            # If this fails, the lock runs out by itself.
            with contextlib.suppress(LockError):
                _post(admin, "/lock/release", {"name": name, "secret": secret}, _PATIENCE, f"{name} was not released")


def _post(admin: str, path: str, body: object, timeout: float | None, failure: str) -> dict[str, Any]:
    try:
        status, content = _request_with_retries(admin, path, json.dumps(body), timeout)
        answer: dict[str, Any] = json.loads(content)
    except (OSError, ValueError, http.client.HTTPException) as error:
        raise LockError(f"{failure}: no answer from the agent at {admin}: {error}") from error
    if status == http.HTTPStatus.GONE:
        raise LockError(f"{failure}: it was released or not renewed in time, or the agent's lease has ended")
    if status != http.HTTPStatus.OK:
        raise LockError(f"{failure}: {answer['error']}")
    return answer


def _request_with_retries(admin: str, path: str, body: str, timeout: float | None) -> tuple[int, bytes]:
    for _ in range(_ATTEMPTS - 1):
        with contextlib.suppress(ConnectionError, http.client.HTTPException):
            return _request(admin, path, body, timeout)
    return _request(admin, path, body, timeout)


def _request(admin: str, path: str, body: str, timeout: float | None) -> tuple[int, bytes]:
    with contextlib.closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(timeout)
        connection.sock.connect(admin)
        connection.request("POST", path, body, {"Content-Type": "application/json"})
        with connection.getresponse() as response:
            return response.status, response.read()


def _caller() -> tuple[int, int]:
    return os.getpid(), threading.get_ident()


def _now() -> float:
    """Unlike `time.monotonic`, this goes on while the machine is suspended, as the voters' time does."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def _millis(seconds: float | None) -> int | None:
    return None if seconds is None else math.ceil(seconds * 1000)
