"""Programs that run in the background of a check, and the resources that they hold. Linux only."""

import contextlib
import os
import signal
import subprocess
from pathlib import Path
from typing import NamedTuple


class Usage(NamedTuple):
    """Memory is the anonymous part, because the kernel drops and reloads the pages of files as it likes."""

    memory_kib: int
    descriptors: int
    threads: int

    @staticmethod
    def of(pid: int) -> "Usage":
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
        status = {name: values for name, *values in map(str.split, lines)}
        memory_kib = int(status["RssAnon:"][0]) + int(status["VmSwap:"][0])
        return Usage(memory_kib, len(os.listdir(f"/proc/{pid}/fd")), int(status["Threads:"][0]))


class Program:
    """A process group whose output goes to NAME.out and NAME.err in the current directory."""

    def __init__(self, name: str, command: list[str], variables: dict[str, str]) -> None:
        self.out = Path(f"{name}.out")
        self.err = Path(f"{name}.err")
        with self.out.open("w") as out, self.err.open("w") as err:
            self.process = subprocess.Popen(
                command, env=os.environ | variables, stdin=subprocess.DEVNULL, stdout=out, stderr=err, process_group=0
            )

    def lines(self) -> list[str]:
        """The complete lines of its standard output."""
        return self.out.read_text().split("\n")[:-1]

    def usage(self) -> Usage:
        """Includes its children, such as the watcher of a lock."""
        pid = self.process.pid
        usages = [Usage.of(pid)]
        for stat in Path("/proc").glob("[0-9]*/stat"):
            # A process may end while it is read.
            with contextlib.suppress(OSError, KeyError, IndexError):
                if int(stat.read_bytes().rpartition(b")")[2].split()[1]) == pid:
                    usages.append(Usage.of(int(stat.parent.name)))
        return Usage(*map(sum, zip(*usages, strict=True)))

    def kill(self) -> None:
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()
