#!/usr/bin/python3 -B
"""watch.py USER: does for the member on this machine what Patroni does not do."""

import fcntl
import json
import os
import pwd
import socket
import struct
import sys
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path

import psutil
import psycopg2
import yaml

import directories
import settings
from decide import Document, Failure
from decide.configuration import OWN
from decide.election import (
    NO_DATABASE,
    OUTDATED,
    Keys,
    Position,
    lacks_commits,
    needs_other_machines,
    position,
    reason_to_wait,
)
from decide.versions import renames
from member import (
    ADDRESS,
    CONFIGURATION,
    DATA,
    EXEC,
    NAME,
    REASON,
    RUNTIME,
    STATE,
    TAG,
    UPGRADE_LOCK,
    WATCHED,
    ask,
    get,
    members,
)
from passwords import set_passwords
from postgres import run, say, state_of
from store import Store

SMALLEST_DATABASE = 1 << 20
# A postmaster hangs if it leaves this many connections in a row unanswered for PATIENCE seconds.
PROBES, PATIENCE = 3, 3
SOCKET = f"{RUNTIME}/.s.PGSQL.{os.environ['PGPORT']}"
SSL_REQUEST = struct.pack("!II", 8, 80877103)
# For each configuration, the seconds in which Patroni has reported a failed start.
FAILED_STARTS = Counter[str]()
MAX_FAILED_STARTS = 10


def other_machines_with_data() -> set[str]:
    """Returns their IDs. A machine that is offline has no size in the list, and counts."""
    volumes = json.loads(run("fleetctl", "volume", "list", "-o", "json", user=0))
    return {
        volume["machineID"]
        for volume in volumes
        if volume["name"] == str(STATE)
        and volume.get("sizeBytes", SMALLEST_DATABASE) >= SMALLEST_DATABASE
    } - {Path("/etc/machine-id").read_text().strip()}


def final_position(machine: str) -> Position | None:
    """A member answers before it has replayed all of its WAL."""
    host = f"{machine}.member.fleet.internal"
    first = position(get("/patroni", host))
    time.sleep(1)
    return first if first == position(get("/patroni", host)) else None


def allow_to_lead() -> None:
    """Removes the tag nofailover, with which each member starts."""
    status = get("/patroni")
    start = status.get("tags", {}).get("starting")
    if not start:
        return
    own, keys, others = position(status), Keys.NONE, {}
    if stored := get("/config"):
        keys = Keys.WITHOUT_LEADER if status.get("cluster_unlocked") else Keys.WITH_LEADER
    if needs_other_machines(own, keys):
        others = {machine: final_position(machine) for machine in other_machines_with_data()}
    reason = reason_to_wait(own, keys, others, f"{EXEC} patronictl remove pg")
    if lacks_commits(own, stored.get(OWN, {}).get("required", [])):
        reason = OUTDATED
    if reason:
        REASON.write_text(reason)
        return
    # The member may have started again meanwhile.
    if TAG.exists() and start in TAG.read_text():
        TAG.unlink()
        REASON.unlink(missing_ok=True)
    ask("/reload", {})


def follow_address() -> None:
    """Tells Patroni when the machine's address changes, as with "fleetctl cluster network enable"."""
    host = settings.own_host()
    if host and settings.connect_addresses(host) != ADDRESS.read_text():
        ADDRESS.write_text(settings.connect_addresses(host))
        ask("/reload", {})


def is_silent() -> bool:
    """Whether a new connection gets no answer. This request needs no catalog, which may be locked."""
    with socket.socket(socket.AF_UNIX) as server:
        server.settimeout(PATIENCE)
        try:
            server.connect(SOCKET)
            server.sendall(SSL_REQUEST)
            server.recv(1)
        except TimeoutError:
            return True
        except BlockingIOError:
            # Its queue of connections is full.
            time.sleep(PATIENCE)
            return True
        except OSError:
            pass
    return False


def postmaster() -> int | None:
    """Returns the process of a server that has started. Its files outlive a power cut."""
    if state_of(DATA) not in ("ready", "standby"):
        return None
    with suppress(OSError, IndexError):
        pid = (DATA / "postmaster.pid").read_text().split()[0]
        has_socket = Path(f"{SOCKET}.lock").read_text().split()[0] == pid
        if has_socket and os.stat(f"/proc/{pid}").st_uid == os.geteuid():
            return int(pid)
    return None


def repair_double_start() -> None:
    """Restarts a server that runs, although Patroni believes that its start has failed.

    If the store is away and the primary stops slowly, Patroni demotes it in two threads. Both start
    it again, and the second start fails. In that state, Patroni never names synchronous standbys.
    """

    def has_failed() -> bool:
        status = get("/patroni")
        return "failed" in status.get("state", "") and not status.get("pause")

    if has_failed() and postmaster() and has_failed():
        answer = ask("/restart", {"timeout": 300}, timeout=30)
        say(f"Patroni has lost track of PostgreSQL: {answer[1]}")


def stored_configuration() -> Document:
    """Patroni's copy of it. Its API does not answer while PostgreSQL hangs."""
    with suppress(FileNotFoundError, ValueError):
        return dict(json.loads((DATA / "patroni.dynamic.json").read_text()))
    return {}


def end_hanging_postmaster() -> None:
    """Patroni keeps its own connection, and so does not notice that new ones get no answer."""

    pid = postmaster()
    hangs = pid and all(is_silent() and postmaster() == pid for _ in range(PROBES))
    if pid and hangs and not stored_configuration().get("pause"):
        say(f"The postmaster has not answered for {PROBES * PATIENCE} s; killing it")
        # A session that hangs too would keep its client waiting for ever.
        with suppress(psutil.Error):
            for process in [psutil.Process(pid), *psutil.Process(pid).children()]:
                with suppress(psutil.NoSuchProcess):
                    process.kill()


def kill_member(signal: str) -> None:
    """systemd ends what is left of the member, and starts it again."""
    options = "--kill-who=main", f"--signal={signal}"
    run("systemctl", "kill", *options, f"{RUNTIME.name}.service", user=0)


def end_hanging_patroni() -> None:
    """Its server loses the standbys to a new primary, and the clients wait for their commits for ever."""
    stored, start = stored_configuration(), time.monotonic()
    patience = stored.get("ttl", 30)
    ask("/liveness", timeout=patience)
    if time.monotonic() - start >= patience and not ask("/liveness", timeout=2)[0]:
        say(f"Patroni has not answered for {patience} s; killing the member")
        kill_member("KILL")


def fail_with_bad_settings() -> None:
    """Patroni repeats a failed start for ever. A crash of the unit makes "fleetctl apply" roll back."""
    if not TAG.exists() or get("/patroni").get("state") != "start failed":
        return
    configuration = CONFIGURATION.read_text()
    FAILED_STARTS[configuration] += 1
    if FAILED_STARTS[configuration] == MAX_FAILED_STARTS:
        say("PostgreSQL does not start; killing the member")
        kill_member("KILL")


def follow_version() -> None:
    """An empty member may have started before there was a primary, with another version."""
    status = get("/patroni")
    if not status or position(status) not in (None, NO_DATABASE):
        return
    needed = directories.needed_version()
    started = Path(yaml.safe_load(CONFIGURATION.read_text())["postgresql"].get("bin_dir", ""))
    if needed and started.name and started.parent.name != str(needed):
        say(f"The database is from PostgreSQL {needed}; restarting the member")
        kill_member("TERM")


def follow_database() -> None:
    """Patroni ends if it has the wrong database, but waits for ever if it has none."""
    if position(get("/patroni")) != NO_DATABASE:
        return
    stored = get("/config")
    state = stored.get(OWN, {})
    steps = renames(directories.databases(), state, state.get("database"))
    if steps and not stored.get("pause"):
        say("The upgrade was reverted; restarting the member")
        kill_member("TERM")


def end_abandoned_upgrade() -> None:
    """Patroni is paused during an upgrade. If that is killed, the database must come back."""
    upgrading = get("/config").get(OWN, {}).get("upgrading")
    if upgrading == NAME:
        with UPGRADE_LOCK.open("w") as lock, suppress(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            Store().end_pause(upgrading)
    elif upgrading and upgrading not in (members() or [upgrading]):
        Store().end_pause(upgrading)


def repeat(task: Callable[[], None], pause: float) -> None:
    reported = None
    while True:
        try:
            if WATCHED.exists():
                task()
            reported = None
        except (Failure, OSError, psycopg2.Error) as error:
            if str(error) != reported:
                say(f"{task.__name__}: {error}")
            reported = str(error)
        time.sleep(pause)


def watch() -> None:
    user = pwd.getpwnam(sys.argv[1])
    os.setgid(user.pw_gid)
    # Only fleetctl and systemctl run as root.
    os.seteuid(user.pw_uid)
    tasks = [
        (allow_to_lead, 1),
        (end_hanging_postmaster, 2),
        (end_hanging_patroni, 1),
        (fail_with_bad_settings, 1),
        (follow_address, 2),
        (repair_double_start, 2),
        (set_passwords, 5),
        (follow_version, 5),
        (follow_database, 5),
        (end_abandoned_upgrade, 5),
    ]
    pool = ThreadPoolExecutor(len(tasks))
    ended, _ = wait([pool.submit(repeat, *it) for it in tasks], return_when=FIRST_COMPLETED)
    say(f"Unexpected error: {ended.pop().exception()!r}")
    # systemd starts all tasks again.
    os._exit(1)


watch()
