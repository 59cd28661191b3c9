#!/usr/bin/env python3
"""Measures how long a lock is without a holder, for `cluster lock` and `etcdctl lock`, with real processes on loopback.

    bench/leader/handover.py target/release/cluster DIRECTORY_WITH_ETCD [ROUNDS]

Each system has three servers, a holder and a waiter. The time runs from the signal to the first line of the waiter's
command. `etcdctl lock` waits for the deletion of the holder's key, as etcd's election does, and lets the TTL be set.
"""

import contextlib
import json
import os
import random
import select
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time

JOB = ["sh", "-c", "echo held; exec sleep 600"]
TIMEOUT_S = 40


@contextlib.contextmanager
def processes():
    """Yields a function that starts a process. All of them are killed afterwards."""
    started = []

    def start(*args):
        quiet = subprocess.DEVNULL
        started.append(subprocess.Popen(args, stdin=quiet, stdout=subprocess.PIPE, stderr=quiet, bufsize=0, start_new_session=True))
        return started[-1]

    try:
        yield start
    finally:
        for process in reversed(started):
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def line_of(process):
    line = select.select([process.stdout], [], [], TIMEOUT_S)[0] and process.stdout.readline()
    if not line:
        sys.exit(f"no output from {process.args}")
    return line


def hand_over(lock, victim, how):
    """`lock(i)` starts a contender; `victim(holder)` is the process that gets the signal."""
    holder = lock(0)
    line_of(holder)
    waiter = lock(1)
    # The waiter queues up, and the signal falls anywhere between two renewals.
    time.sleep(1 + 2 * random.random())
    began = time.monotonic()
    victim(holder).send_signal(how)
    line_of(waiter)
    return time.monotonic() - began


def ours(cluster, how, *flags):
    with tempfile.TemporaryDirectory() as site, processes() as start:
        subprocess.run([cluster, "pki", "init", f"{site}/pki", "--cluster", "bench"], check=True, capture_output=True)
        agents, join = [], []
        for name in "abc":
            own = ["--name", name, "--admin", f"{site}/{name}.sock", "--state", f"{site}/{name}.json"]
            shared = ["--bind", "127.0.0.1:0", "--pki", f"{site}/pki", "--roster", "a,b,c", "--events", "json"]
            agents.append(start(cluster, "agent", *own, *shared, *join, *flags))
            join = ["--join", json.loads(line_of(agents[-1]))["bind"]]
        lock = lambda i: start(cluster, "lock", "job", "--admin", f"{site}/{'abc'[i]}.sock", "--", *JOB)
        return hand_over(lock, lambda _holder: agents[0], how)


def free_url():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"http://127.0.0.1:{probe.getsockname()[1]}"


def theirs(directory, how):
    with tempfile.TemporaryDirectory() as site, processes() as start:
        peers, clients = ({name: free_url() for name in "abc"} for _ in range(2))
        members = ",".join(f"{name}={url}" for name, url in peers.items())
        for name in "abc":
            own = ["--name", name, "--data-dir", f"{site}/{name}", "--initial-cluster", members]
            own += ["--listen-peer-urls", peers[name], "--initial-advertise-peer-urls", peers[name]]
            start(f"{directory}/etcd", *own, "--listen-client-urls", clients[name], "--advertise-client-urls", clients[name])
        # Without a command it prints its key when it has the lock, and unlocks on SIGTERM.
        lock = lambda i: start(f"{directory}/etcdctl", "--dial-timeout=30s", "--endpoints", clients["abc"[i]], "lock", "--ttl=6", "job")
        return hand_over(lock, lambda holder: holder, how)


def main():
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    cluster, etcd, rounds = os.path.abspath(sys.argv[1]), sys.argv[2], int((sys.argv[3:] or [5])[0])
    for what, measure in [
        ("SIGTERM, cluster", lambda: ours(cluster, signal.SIGTERM)),
        ("SIGTERM, etcd", lambda: theirs(etcd, signal.SIGTERM)),
        ("SIGSTOP, cluster", lambda: ours(cluster, signal.SIGSTOP)),
        ("SIGSTOP, etcd", lambda: theirs(etcd, signal.SIGSTOP)),
        ("SIGKILL, cluster", lambda: ours(cluster, signal.SIGKILL)),
        ("SIGKILL, cluster --trust-kernel", lambda: ours(cluster, signal.SIGKILL, "--trust-kernel")),
        ("SIGKILL, etcd", lambda: theirs(etcd, signal.SIGKILL)),
    ]:
        ms = [1000 * measure() for _ in range(rounds)]
        print(f"{what:32} median {statistics.median(ms):6.0f} ms, slowest {max(ms):6.0f} ms", flush=True)


if __name__ == "__main__":
    main()
