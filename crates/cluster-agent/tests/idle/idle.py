"""Leaves agents, every recipe, watches and held locks nearly idle, and checks that nothing is lost and nothing grows.

Some faults need only time: a buffer that nobody reads, or a little memory for each renewal. `cargo xtask suite idle` runs this.
"""

import argparse
import contextlib
import http.server
import json
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path

from processes import Program, Usage

VOTERS = ["a", "b", "c"]
AGENTS = [*VOTERS, "d"]
HOLDERS = ["lock", "python"]
WATCHES = ["watch-members", "watch-keys", "kv-watch"]
HOLDER = Path(__file__).resolve().with_name("holder.py")
ROUND_SECONDS = 60
TIMEOUT_SECONDS = 60
# From the second quarter of the run to the last, which is an hour by default: 300 B for each second.
GROWTH_MAX = Usage(memory_kib=1024, descriptors=2, threads=2)


class Service(http.server.BaseHTTPRequestHandler):
    """Answers every request with its port."""

    def do_GET(self) -> None:
        # HAProxy resets the connection of a health check.
        with contextlib.suppress(ConnectionError):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"%d\n" % self.connection.getsockname()[1])

    def log_message(self, format: str, *args: object) -> None:
        pass


class Site:
    """All that runs. A failed check is counted and the run goes on, so that one run shows every fault."""

    def __init__(self, recipes: Path) -> None:
        self.recipes = recipes
        self.programs: dict[str, Program] = {}
        self.ports: set[str] = set()
        self.usages: dict[str, list[Usage]] = {}
        self.reloads = 0
        self.failures = 0

    def close(self) -> None:
        for program in reversed(self.programs.values()):
            program.kill()

    def start(self, name: str, agent: str, *command: str, **variables: str) -> Program:
        self.programs[name] = Program(name, list(command), {"CLUSTER_ADMIN": socket_of(agent), **variables})
        return self.programs[name]

    def start_agent(self, name: str) -> None:
        flags = f"--name {name} --bind 127.0.0.1:0 --pki pki --state {name}.json --events json".split()
        if name in VOTERS:
            flags += ["--roster", ",".join(VOTERS)]
        if self.programs:
            flags += ["--join", json.loads(self.programs["a"].lines()[0])["bind"]]
        wait_for(f"the agent {name}", self.start(name, name, "cluster", "agent", *flags).lines)

    def start_service(self, agent: str) -> None:
        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Service)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        port = str(server.server_port)
        self.ports.add(port)
        self.start(f"announce-{agent}", agent, f"{self.recipes}/haproxy/announce.sh", f"127.0.0.1:{port}")
        wait_for(f"HAProxy to use the service of {agent}", lambda: served_ports() == self.ports)

    def start_balancer(self) -> None:
        Path("backends.cfg").write_text("backend web\n")
        files = ["-f", f"{self.recipes}/haproxy/haproxy.cfg", "-f", "backends.cfg"]
        haproxy = self.start("haproxy", "c", "haproxy", "-W", *files, WEB_BIND=socket_of("front"))
        wait_for("HAProxy", lambda: "Loading success" in haproxy.err.read_text())
        Path("haproxy.pid").write_text(str(haproxy.process.pid))
        reload = [f"{self.recipes}/haproxy/reload.sh", "haproxy.pid", *files]
        script = [f"{self.recipes}/haproxy/backends.sh", "backends.cfg", "sh", "-c", 'echo; exec "$0" "$@"', *reload]
        self.start("backends", "c", "cluster", "watch", "--prefix", "web/", "--", *script)

    def start_clients(self) -> None:
        job = ["cluster", "lock", "lock", "--", "sh", "-c", "echo $CLUSTER_LOCK_TOKEN; exec sleep infinity"]
        self.start("lock", "d", *job)
        holder = [sys.executable, "-B", str(HOLDER), socket_of("a"), "python"]
        self.start("python", "a", *holder, PYTHONPATH=str(self.recipes))
        cluster("a", "kv set idle/key=first")
        self.start("watch-members", "b", "cluster", "watch", "--", "cat")
        self.start("watch-keys", "d", "cluster", "watch", "--prefix", "idle/", "--", "cat")
        self.start("kv-watch", "b", "cluster", "kv", "watch", "idle/")
        for name in HOLDERS + WATCHES:
            wait_for(name, self.programs[name].lines)
        self.start("waiter", "c", *job)

    def expect(self, what: str, seen: object, expected: object) -> None:
        if seen != expected:
            self.failures += 1
            say(f"FAILED: {what}: {seen!r} instead of {expected!r}")

    def check_round(self) -> None:
        for name, program in self.programs.items():
            self.expect(f"the exit code of {name}", program.process.poll(), None)
            if program.process.returncode is None:
                self.usages.setdefault(name, []).append(program.usage())
        tokens = {it["name"]: str(it["token"]) for it in json.loads(cluster("c", "leaders --json"))["leaders"]}
        for name in HOLDERS:
            self.expect(f"the tokens of {name}", set(self.programs[name].lines()), {tokens.get(name)})
        self.expect("the output of the waiter", self.programs["waiter"].lines(), [])
        self.expect("the services behind HAProxy", served_ports(), self.ports)
        self.expect("the reloads of HAProxy", len(self.programs["backends"].lines()), self.reloads)
        self.expect("the runs for a key that never changed", len(self.programs["watch-keys"].lines()), 1)
        for line in self.programs["watch-members"].lines():
            live = sorted(it["node"] for it in json.loads(line) if it["state"] in ("alive", "suspect"))
            self.expect("the live members", live, AGENTS)

    def check_cron(self) -> None:
        line = "cluster lock report --try -E 0 --hold-at-least 30s -- echo ran"
        jobs = [Program(f"cron-{name}", line.split(), {"CLUSTER_ADMIN": socket_of(name)}) for name in AGENTS]
        for job in jobs:
            self.expect("the end of a cron job", (job.process.wait(TIMEOUT_SECONDS), job.err.read_text()), (0, ""))
        self.expect("the output of all cron jobs", [line for job in jobs for line in job.lines()], ["ran"])

    def check_brief_locks(self, name: str) -> None:
        """Each round has a new name, of which nothing may remain. Its first holder dies, and its second releases it."""
        variables = {"PYTHONPATH": str(self.recipes)}
        for end in ["os._exit(0)", "pass"]:
            code = f"import os, cluster_lock\nwith cluster_lock.hold({socket_of('a')!r}, {name!r}): {end}"
            job = Program("brief", [sys.executable, "-B", "-c", code], variables)
            self.expect(f"the end of {name}", (job.process.wait(TIMEOUT_SECONDS), job.err.read_text()), (0, ""))

    def check_growth(self) -> None:
        for name, usages in self.usages.items():
            quarter = len(usages) // 4
            early = median(usages[quarter : 2 * quarter])
            late = median(usages[-quarter:])
            say(f"{name}: {early} -> {late}")
            for field, before, after, limit in zip(Usage._fields, early, late, GROWTH_MAX, strict=True):
                self.expect(f"{field} of {name} grew by more than {limit}", after - before > limit, False)

    def check_reactions(self) -> None:
        """What was silent for so long must still work, and must not have reconnected to do so."""
        cluster("a", "kv set idle/key=latecomer")
        self.start_agent("latecomer")
        self.start_service("latecomer")
        wait_for("the watches", lambda: all("latecomer" in self.programs[it].out.read_text() for it in WATCHES))
        for name in self.programs.keys() - {"haproxy"}:
            # The agent rightly warns of the brief holders that died.
            warnings = [it for it in self.programs[name].err.read_text().splitlines() if 'name="brief-' not in it]
            self.expect(f"the warnings of {name}", warnings, [])
        holder = self.programs["lock"]
        waiter = self.programs["waiter"]
        holder.process.terminate()
        wait_for("the waiter's turn", waiter.lines)
        self.expect("the waiter has a higher token", int(waiter.lines()[0]) > int(holder.lines()[0]), True)


def median(usages: list[Usage]) -> Usage:
    return Usage(*map(statistics.median_low, zip(*usages, strict=True)))


def say(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, flush=True)


def socket_of(name: str) -> str:
    return str(Path(f"{name}.sock").resolve())


def output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False).stdout


def cluster(agent: str, line: str) -> str:
    return output("cluster", *line.split(), "--admin", socket_of(agent))


def served_ports() -> set[str]:
    urls = ["http://localhost/"] * 12
    return set(output("curl", "-s", "--noproxy", "*", "--unix-socket", socket_of("front"), *urls).splitlines())


def wait_for(what: str, is_done: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {TIMEOUT_SECONDS} s for {what}")
        time.sleep(0.2)


def run(site: Site, seconds: int) -> None:
    output("cluster", "pki", "init", "pki", "--cluster", "idle")
    for name in AGENTS:
        site.start_agent(name)
    wait_for("readiness", lambda: all(json.loads(cluster(it, "health --json"))["ready"] for it in AGENTS))
    site.start_balancer()
    site.start_service("a")
    site.start_service("d")
    site.start_clients()
    site.reloads = len(site.programs["backends"].lines())
    began = time.monotonic()
    for elapsed in range(ROUND_SECONDS, seconds + ROUND_SECONDS, ROUND_SECONDS):
        site.check_cron()
        site.check_brief_locks(f"brief-{elapsed}")
        time.sleep(max(0, began + elapsed - time.monotonic()))
        site.check_round()
        memory = [site.usages[name][-1].memory_kib for name in AGENTS]
        say(f"{elapsed} of {seconds} s: {site.failures} failed checks; the agents have {memory} KiB")
    site.check_growth()
    site.check_reactions()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, required=True)
    for flag in ["--agent", "--recipes"]:
        parser.add_argument(flag, type=lambda path: Path(path).resolve(), required=True)
    args = parser.parse_args()
    if args.seconds < 4 * ROUND_SECONDS:
        parser.error("growth is judged by quarters of the run, so it takes at least four minutes")
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    directory = tempfile.mkdtemp(prefix="cluster-idle-")
    say(f"the output of every program is in {directory}, which stays after a failure")
    os.chdir(directory)
    # A build during the run must not replace it.
    shutil.copy(args.agent, "cluster")
    for name in [name for name in os.environ if name.startswith("CLUSTER_")]:
        del os.environ[name]
    os.environ.update(PATH=f"{directory}:{os.environ['PATH']}", CLUSTER_RUNTIME_DIR=directory)
    with contextlib.closing(Site(args.recipes)) as site:
        run(site, args.seconds)
    if site.failures:
        sys.exit(f"{site.failures} checks have failed")
    shutil.rmtree(directory)
    say("passed")


if __name__ == "__main__":
    main()
