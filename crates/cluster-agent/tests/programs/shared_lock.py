"""Shares the recipe's lock with threads and child processes. The agent's socket is `admin`."""

import contextlib
import multiprocessing
import os
import sys
import time
import unittest
from concurrent.futures import Executor, ProcessPoolExecutor, ThreadPoolExecutor
from unittest import mock

from cluster_lock import Lock, LockError, hold

# Longer than the test may take, so that only a release frees a name.
TTL = 600


def begin_step(lock: Lock) -> float:
    began = time.monotonic()
    lock.check(0.5)
    return began + 0.5


class SharedLock(unittest.TestCase):
    def test_threads(self) -> None:
        self.share_with(ThreadPoolExecutor(4))

    def test_forked_processes(self) -> None:
        self.share_with(ProcessPoolExecutor(2, multiprocessing.get_context("fork")))

    def test_spawned_processes(self) -> None:
        self.share_with(ProcessPoolExecutor(1, multiprocessing.get_context("spawn")))

    def share_with(self, workers: Executor) -> None:
        """The workers begin within the block, and outlive it."""
        with workers:
            with hold("admin", "job", ttl=TTL) as lock:
                self.assertEqual(set(workers.map(Lock.check, [lock] * 20)), {lock.token})
                step_ends = workers.submit(begin_step, lock).result()
            with hold("admin", "job", timeout=0):
                self.assertGreaterEqual(time.monotonic(), step_ends)
                self.assertIsInstance(workers.submit(lock.check).exception(), LockError)

    def test_a_worker_does_not_rely_on_an_answer_from_before_the_release(self) -> None:
        renew = Lock._renew
        with contextlib.ExitStack() as block, ThreadPoolExecutor(1) as workers:
            lock = block.enter_context(hold("admin", "job", ttl=TTL))

            def answer_late(lock: Lock, busy: float) -> object:
                answer = renew(lock, busy)
                block.close()
                return answer

            with mock.patch.object(Lock, "_renew", answer_late):
                self.assertIsInstance(workers.submit(lock.check).exception(), LockError)

    def test_a_child_that_leaves_the_block_releases_nothing(self) -> None:
        parent = os.getpid()
        with contextlib.suppress(SystemExit), hold("admin", "job", ttl=TTL) as lock:
            child = os.fork()
            if child == 0:
                sys.exit()
            os.waitpid(child, 0)
            self.assertFalse(lock.stopping())
        if os.getpid() != parent:
            os._exit(0)

    def test_every_failure_is_a_lock_error(self) -> None:
        with hold("admin", "job", ttl=TTL):
            for admin, words in [("admin", "held by n1"), ("absent", "no answer from the agent at absent")]:
                with self.assertRaisesRegex(LockError, words), hold(admin, "job", timeout=0):
                    pass


if __name__ == "__main__":
    unittest.main()
