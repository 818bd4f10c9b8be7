"""Restores a backup into a scratch directory, and replays the archived WAL there."""

import os
import re
import shutil
import signal
import subprocess
import time
from contextlib import closing
from datetime import datetime
from pathlib import Path

from backrest import PGBACKREST
from decide import Document, Failure
from postgres import Connection, connect, programs, query, run, state_of, version_in, wait_until

Server = subprocess.Popen[bytes]

# After a failure, PostgreSQL's archiver pauses for a minute.
ARCHIVE_PATIENCE = 120
# The copy must reach nothing of production: no archive, no standby, and no publisher.
ISOLATION = """
listen_addresses = ''
ssl = off
archive_mode = off
primary_conninfo = ''
synchronous_standby_names = ''
max_logical_replication_workers = 0
cron.launch_active_jobs = off
hot_standby = off
fsync = off
shared_buffers = 128MB
wal_keep_size = 0
logging_collector = off
log_destination = stderr
log_min_messages = warning
lc_messages = 'C'
"""


def archive_until_now(primary: Connection) -> tuple[datetime, str]:
    """Returns a time up to which the archive can now be replayed, and the segment that ends with it.

    A later commit must mark the end of that time.
    """
    [[now]] = query(primary, "SELECT clock_timestamp()")
    query(primary, "SELECT txid_current()")
    [[segment]] = query(primary, "SELECT pg_walfile_name(pg_switch_wal() - 1)")
    waiting = "SELECT 1 FROM pg_ls_archive_statusdir() WHERE name = %s"
    wait_until(
        lambda: not query(primary, waiting, f"{segment}.ready"),
        ARCHIVE_PATIENCE,
        "the primary does not archive its WAL",
    )
    return now, segment


def start_copy(directory: Path, backup: Document, until: datetime | None) -> Server:
    """Returns a server with the commits up to a time, or with all. Its socket is in the directory."""
    if not until:
        return replay(directory, backup)
    server = replay(directory, backup, "--type=time", f"--target={until.isoformat(' ')}")
    if not has_half_dropped_database(directory):
        return server
    # A replay to a time ends just before the next commit, and DROP DATABASE deletes files before its
    # commit. So end just after the previous one. PostgreSQL names it only when it stops before it.
    last = re.search(r"last completed transaction was at log time (.*)", discard(server, directory))
    if not last:
        return replay(directory, backup, "--type=immediate")
    server = replay(directory, backup, "--type=time", f"--target={last[1]}", "--target-exclusive")
    last = re.search(
        r"recovery stopping before \w+ of transaction (\d+)", discard(server, directory)
    )
    if not last:
        raise Failure("cannot find the last commit before a DROP DATABASE; try an earlier time")
    return replay(directory, backup, "--type=xid", f"--target={last[1]}")


def has_half_dropped_database(directory: Path) -> bool:
    with closing(connect(directory, "template1")) as copy:
        return bool(query(copy, "SELECT 1 FROM pg_database WHERE datconnlimit = -2"))


def discard(server: Server, directory: Path) -> str:
    """Deletes a copy, and returns its messages."""
    server.send_signal(signal.SIGQUIT)
    server.wait()
    for name in ("data", "tablespaces"):
        shutil.rmtree(directory / name, ignore_errors=True)
    return (directory / "log").read_text(errors="replace")


def replay(directory: Path, backup: Document, *target: str) -> Server:
    data, log = directory / "data", directory / "log"
    options = [f"--stanza={backup['stanza']}", f"--set={backup['label']}", f"--pg1-path={data}"]
    if target:
        options += [*target, "--target-action=promote"]
    run(*PGBACKREST, *options, f"--tablespace-map-all={directory}/tablespaces", "restore")
    (directory / "hba.conf").write_text("local all all peer\n")
    with open(data / "postgresql.auto.conf", "a") as settings:
        settings.write(ISOLATION + f"hba_file = '{directory}/hba.conf'\nident_file = '/dev/null'\n")
        # PostgreSQL takes any failure below 126 for the end of the archive. Only 1 means that.
        fetch = " ".join([*PGBACKREST, options[0], options[2], "archive-get %f %p"])
        settings.write(f"restore_command = '{fetch} || exit $(($? == 1 ? 1 : 126))'\n")
    log.unlink(missing_ok=True)
    return launch(directory, f"cannot replay the WAL after backup {backup['label']}")


def reset_unlogged(server: Server, directory: Path) -> Server:
    """A replay can leave an unlogged sequence unreadable. The recovery from a crash makes it anew."""
    with closing(connect(directory)) as copy:
        query(copy, "CHECKPOINT")
    server.send_signal(signal.SIGQUIT)
    server.wait()
    return launch(directory, "cannot restart the copy")


def launch(directory: Path, failure: str) -> Server:
    data, log = directory / "data", directory / "log"
    program = programs(version_in(data)) / "postgres"
    line = [str(it) for it in (program, "-D", data, "-k", directory, "-p", os.environ["PGPORT"])]
    environment = {name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"}
    server = subprocess.Popen(line, stdout=log.open("a"), stderr=subprocess.STDOUT, env=environment)
    while server.poll() is None:
        if state_of(data) == "ready":
            return server
        time.sleep(0.2)
    causes = re.findall(r"(?:ERROR|FATAL|PANIC|last completed).*", log.read_text(errors="replace"))
    raise Failure(f"{failure}: {'; '.join(causes[-3:])}")
