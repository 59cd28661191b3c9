#!/usr/bin/env python3
"""Measures how long a lock is without a holder, for `cluster lock` and `etcdctl lock`, with real processes on loopback.

    bench/leader/handover.py target/release/cluster DIRECTORY_WITH_ETCD [ROUNDS]

Each system has three servers, a holder and a waiter, and both run the same command. The same processes get the signal on both
sides: the holder's command, its client, its server, or its machine, which is all of these. The time runs from the
signal to the first line of the waiter's command. `etcdctl lock` waits for the deletion of the holder's key, as etcd's election
does. The holder's etcd server is the Raft leader in about a third of the rounds.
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
from collections.abc import Callable, Iterator
from functools import partial

Process = subprocess.Popen[bytes]
Start = Callable[..., Process]
# Starts three servers in a directory. Returns the first, and the command lines that take the lock at each.
System = Callable[[Start, str], tuple[Process, list[list[str]]]]

JOB = ["sh", "-c", "echo $$; exec sleep 600"]
TIMEOUT_S = 40


def session_of(process: Process) -> list[int]:
    """The process and all that it has started."""
    found = []
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with contextlib.suppress(ProcessLookupError):
            if os.getsid(pid) == process.pid:
                found.append(pid)
    return found


def send(pids: list[int], how: signal.Signals) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, how)


@contextlib.contextmanager
def processes() -> Iterator[Start]:
    """Yields a function that starts a process. All of them are killed afterwards."""
    started: list[Process] = []

    def start(*args: str) -> Process:
        quiet = subprocess.DEVNULL
        started.append(subprocess.Popen(args, stdin=quiet, stdout=subprocess.PIPE, stderr=quiet, bufsize=0, start_new_session=True))
        return started[-1]

    try:
        yield start
    finally:
        for process in reversed(started):
            send(session_of(process), signal.SIGKILL)
            process.wait()


def line_of(process: Process) -> bytes:
    output = process.stdout
    line = output.readline() if output and select.select([output], [], [], TIMEOUT_S)[0] else b""
    if not line:
        sys.exit(f"no output from {process.args!r}")
    return line


def hand_over(system: System, victim: str, how: signal.Signals) -> float:
    with tempfile.TemporaryDirectory() as site, processes() as start:
        server, locks = system(start, site)
        holder = start(*locks[0], "--", *JOB)
        command = int(line_of(holder))
        waiter = start(*locks[1], "--", *JOB)
        # The waiter queues up, and the signal falls anywhere between two renewals.
        time.sleep(1 + 2 * random.random())
        victims = {"command": [command], "client": [holder.pid], "server": [server.pid], "machine": [server.pid, *session_of(holder)]}
        began = time.monotonic()
        send(victims[victim], how)
        line_of(waiter)
        return time.monotonic() - began


def ours(cluster: str, flags: list[str], start: Start, site: str) -> tuple[Process, list[list[str]]]:
    subprocess.run([cluster, "pki", "init", f"{site}/pki", "--cluster", "bench"], check=True, capture_output=True)
    agents = []
    join: list[str] = []
    for name in "abc":
        own = ["--name", name, "--admin", f"{site}/{name}.sock", "--state", f"{site}/{name}.json"]
        shared = ["--bind", "127.0.0.1:0", "--pki", f"{site}/pki", "--roster", "a,b,c", "--events", "json"]
        agents.append(start(cluster, "agent", *own, *shared, *join, *flags))
        join = ["--join", json.loads(line_of(agents[-1]))["bind"]]
    return agents[0], [[cluster, "lock", "job", "--admin", f"{site}/{name}.sock"] for name in "abc"]


def free_url() -> str:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"http://127.0.0.1:{probe.getsockname()[1]}"


def theirs(directory: str, start: Start, site: str) -> tuple[Process, list[list[str]]]:
    peers, clients = ({name: free_url() for name in "abc"} for _ in range(2))
    members = ",".join(f"{name}={url}" for name, url in peers.items())
    servers = []
    for name in "abc":
        own = ["--name", name, "--data-dir", f"{site}/{name}", "--initial-cluster", members]
        own += ["--listen-peer-urls", peers[name], "--initial-advertise-peer-urls", peers[name]]
        own += ["--listen-client-urls", clients[name], "--advertise-client-urls", clients[name]]
        servers.append(start(f"{directory}/etcd", *own))
    etcdctl = [f"{directory}/etcdctl", "--dial-timeout=30s", "--endpoints"]
    return servers[0], [[*etcdctl, url, "lock", "--ttl=6", "job"] for url in clients.values()]


def main() -> None:
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    cluster = os.path.abspath(sys.argv[1])
    rounds = int((sys.argv[3:] or ["5"])[0])
    both: dict[str, System] = {"cluster": partial(ours, cluster, []), "etcd": partial(theirs, sys.argv[2])}
    trusting: dict[str, System] = {"cluster --trust-kernel": partial(ours, cluster, ["--trust-kernel"])}
    for victim, how, systems in [
        ("command", signal.SIGTERM, both),
        ("server", signal.SIGTERM, both),
        ("client", signal.SIGSTOP, both),
        ("client", signal.SIGKILL, both),
        ("machine", signal.SIGSTOP, both),
        ("machine", signal.SIGKILL, both | trusting),
    ]:
        for name, system in systems.items():
            ms = [1000 * hand_over(system, victim, how) for _ in range(rounds)]
            what = f"{how.name} to the {victim}, {name}"
            print(f"{what:48} median {statistics.median(ms):6.0f} ms, slowest {max(ms):6.0f} ms", flush=True)


if __name__ == "__main__":
    main()
