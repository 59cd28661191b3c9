"""Holds a lock with the recipe on PYTHONPATH, and prints the token of each check: holder.py SOCKET NAME"""

import sys
import time

from cluster_lock import hold

with hold(sys.argv[1], sys.argv[2]) as lock:
    while True:
        print(lock.check(), flush=True)
        time.sleep(1)
