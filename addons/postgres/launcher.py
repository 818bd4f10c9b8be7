#!/usr/bin/python3 -B
"""Under the name patroni or patronictl, runs that program of Debian without pyOpenSSL."""

import runpy
import sys
from pathlib import Path

from store import avoid_pyopenssl

avoid_pyopenssl()
runpy.run_path(f"/usr/bin/{Path(sys.argv[0]).name}", run_name="__main__")
