"""writer.py write DIRECTORY LOG MODE: appends numbers to a new file, and logs each after its fsync.
With the mode "exec", it ends after 100 writes. LOG.stop says for how many seconds it outlasts SIGTERM.
writer.py read DIRECTORY...: prints FILE:COUNT for the intact numbers of each file."""

import contextlib
import glob
import itertools
import os
import signal
import sys
import time


def record(number):
    return b"%63d\n" % number


def read(directory):
    for path in glob.glob(f"{directory}/[0-9]*"):
        # a snapshot may be deleted meanwhile
        with contextlib.suppress(OSError), open(path, "rb") as file:
            count = next(it for it in itertools.count() if file.readline() != record(it + 1))
            yield f"{os.path.basename(path)}:{count}"


def stop_slowly(log):
    with open(f"{log}.stop") as file:
        seconds = int(file.read() or 0)
    signal.signal(signal.SIGALRM, lambda *_: sys.exit())
    signal.setitimer(signal.ITIMER_REAL, seconds + 0.001)


def write(directory, log, mode):
    signal.signal(signal.SIGTERM, lambda *_, log=log: stop_slowly(log))
    log = os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    # all machines of the lab share this clock
    writer = time.monotonic_ns() // 1000
    found = " ".join(read(directory))
    with open(f"{directory}/{writer}", "xb") as file:
        os.fsync(os.open(directory, os.O_RDONLY))
        who = f"{writer} {os.uname().nodename}"
        os.write(log, (f"join {who}\n" if mode == "exec" else f"start {who} {mode} {found}\n").encode())
        for number in range(1, 101) if mode == "exec" else itertools.count(1):
            file.write(record(number))
            file.flush()
            os.fsync(file.fileno())
            os.write(log, f"wrote {writer} {number}\n".encode())
            time.sleep(0.25)


if sys.argv[1] == "write":
    write(*sys.argv[2:])
else:
    print(*{file for directory in sys.argv[2:] for file in read(directory)})
