#!/usr/bin/python3 -B
"""Under the name patroni or patronictl, runs that program of Debian without pyOpenSSL."""

import runpy
import sys
from pathlib import Path

# Patroni starts PostgreSQL through multiprocessing, whose child can load this file again. The child
# lacks the variables that the module store needs, and Patroni would wait for it without end.
if __name__ == "__main__":
    from store import avoid_pyopenssl

    avoid_pyopenssl()
    runpy.run_path(f"/usr/bin/{Path(sys.argv[0]).name}", run_name="__main__")
