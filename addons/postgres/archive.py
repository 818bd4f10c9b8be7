#!/usr/bin/python3 -B
"""Usage: archive COMMAND

list                show the base backups
backup [--if-due]   make a base backup, restore it, and verify the whole archive
accept-damage       stop reporting the damaged files that the archive has now
delete DATABASE     delete the backups of a lost database, or of the one before an upgrade
check               fail if the archive, the backup or its restore test has failed or is overdue
serve               receive the WAL of the primary
"""

import fcntl
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import backrest
from backrest import PGBACKREST, RUNTIME, backups, stanza_of
from decide import Document, Failure
from decide.backups import SEGMENT, damaged, needed
from decide.health import archive_delay
from member import DATA, JOURNAL, PRIMARY, PRIMARY_HOST, UNIT, get
from postgres import (
    Connection,
    column,
    main,
    production,
    programs,
    run,
    say,
    version_in,
    version_of,
    wait_until,
)
from recovery import archive_until_now, start_copy

HOUR = 3600
# The timer looks once an hour.
BACKUP_DUE, BACKUP_OVERDUE = 23.5 * HOUR, 30 * HOUR
ARCHIVE_OVERDUE = 120
LOCK_IS_HELD, LOCK_PATIENCE = "ERROR: [050]", 30
FAILURE = RUNTIME / "failure"
OLDEST_UNSENT = """SELECT extract(epoch FROM now() - min(modification))::int
    FROM pg_ls_archive_statusdir() WHERE name ~ 'ready$'"""
SEGMENT_SIZE = "SELECT bytes_per_wal_segment FROM pg_control_init()"


def age(backup: Document) -> float:
    return float(time.time() - backup["timestamp"]["start"])


def note(backup: Document, name: str) -> str:
    return str(backup.get("annotation", {}).get(name, ""))


def annotate(backup: Document, name: str, value: str) -> None:
    options = f"--stanza={backup['stanza']}", f"--set={backup['label']}"
    run(*PGBACKREST, *options, f"--annotation={name}={value}", "annotate")


def has_passed_test(backup: Document) -> bool:
    return note(backup, "trial") == "passed"


def options_for(primary: Connection) -> list[str]:
    """Returns the options with which pgBackRest reaches the primary's files."""
    member = f"/run/{UNIT}"
    options = backrest.client("pg1-host", PRIMARY, os.environ["BACKUP_PORT"])
    options |= {"pg1-host-config": f"{member}/pgbackrest.conf", "pg1-socket-path": member}
    options |= {"pg1-path": DATA, "pg1-port": os.environ["PGPORT"], "stanza": stanza_of(primary)}
    return [f"--{name}={value}" for name, value in options.items()]


def test_restore(backup: Document) -> str:
    """Replays the WAL up to this moment, and reads all tables. Returns the last segment."""
    directory = Path(os.environ["CACHE_DIRECTORY"], "trial")
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(0o700)
    try:
        until, segment = archive_until_now(production())
        with start_copy(directory, backup, until) as server:
            try:
                dump = programs(version_in(directory / "data")) / "pg_dumpall"
                run(dump, f"--host={directory}", "--no-sync", "--file=/dev/null")
            finally:
                server.send_signal(signal.SIGQUIT)
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    return segment


def find_damage(primary: Connection, kept: list[Document], last: str) -> list[str]:
    """Returns the backups and the WAL segments up to `last` that are damaged or missing."""
    stanza = stanza_of(primary)
    folder = f"archive/{stanza}/{version_of(primary)}-{kept[-1]['database']['id']}"
    present = set(SEGMENT.findall(run(*PGBACKREST, "--recurse", "repo-ls", folder)))
    history = ""
    if int(last[:8], 16) > 1:
        [history] = column(primary, "SELECT pg_read_file(%s)", f"pg_wal/{last[:8]}.history")
    [size] = column(primary, SEGMENT_SIZE)
    wanted = needed(kept[0]["archive"]["start"], last, history, size)
    report = run(*PGBACKREST, f"--stanza={stanza}", "--log-level-console=info", "verify")
    faulty = damaged(report) | (set(wanted) - present)
    return [it for it in [backup["label"] for backup in kept] + wanted if it in faulty]


def describe_damage(kept: list[Document]) -> str | None:
    """Returns what the last restore test has found, unless the operator has accepted it."""
    found = note(kept[-1], "damage")
    if not found or any(note(backup, "accepted") == found for backup in kept):
        return None
    return (
        f"some times before {complete_at(kept[-1])} cannot be restored; "
        f'see "archive accept-damage"; damaged or missing: {found}'
    )


def try_create_stanza(options: list[str]) -> bool:
    """It needs the lock that each push of WAL holds, even one that fails without the stanza."""
    try:
        run(*PGBACKREST, *options, "stanza-create")
    except Failure as error:
        if LOCK_IS_HELD not in str(error):
            raise
        return False
    return True


def back_up(is_forced: bool) -> str | None:
    """Returns the damage that a new restore test has found in earlier files."""
    primary = production()
    options, stanza = options_for(primary), f"--stanza={stanza_of(primary)}"
    last = backups(stanza)[-1:]
    if not last:
        problem = f"pgBackRest cannot get its lock in {RUNTIME}/lock"
        wait_until(lambda: try_create_stanza(options), LOCK_PATIENCE, problem, pause=0.5)
    if is_forced or not last or age(last[0]) > BACKUP_DUE:
        run(*PGBACKREST, *options, "--type=full", "backup")
    backup = backups(stanza)[-1]
    if has_passed_test(backup):
        return None
    segment = test_restore(backup)
    # Earlier backups expire only when a later one has been restored.
    run(*PGBACKREST, stanza, "expire")
    if damage := find_damage(production(), backups(stanza), segment):
        more = f" and {len(damage) - 1} more, up to {damage[-1]}" if damage[1:] else ""
        annotate(backup, "damage", damage[0] + more)
    annotate(backup, "trial", "passed")
    say(f"Backup {backup['label']} is complete, and has passed its restore test")
    return describe_damage(backups(stanza))


def back_up_and_note(is_forced: bool) -> None:
    if not RUNTIME.exists():
        sys.exit(f'nothing is archived, and the disks fill up; run "fleetctl start {RUNTIME.name}"')
    with (RUNTIME / "backup.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        try:
            problem = back_up(is_forced)
        except Exception as error:
            FAILURE.write_text(
                f"the backup or its restore test has failed: {error}", errors="replace"
            )
            raise
        FAILURE.unlink(missing_ok=True)
    if problem:
        raise Failure(problem)


def tested_backups(primary: Connection) -> list[Document]:
    tested = list(filter(has_passed_test, backups(f"--stanza={stanza_of(primary)}")))
    if not tested:
        raise Failure("no base backup has passed its restore test yet")
    return tested


def accept_damage() -> None:
    last = tested_backups(production())[-1]
    if found := note(last, "damage"):
        annotate(last, "accepted", found)
    say(f"No longer reporting {found}" if found else "The last restore test has found no damage")


def check() -> None:
    if not backrest.CONFIGURATION.exists():
        raise Failure("starting")
    # pgBackRest tries an outside target for longer than a health check may take.
    silence = "the archive's storage or the primary does not answer"
    signal.signal(signal.SIGALRM, lambda *_: sys.exit(silence))
    signal.alarm(25)
    primary = production()
    [waited] = column(primary, OLDEST_UNSENT)
    if (waited or 0) > ARCHIVE_OVERDUE:
        cluster = get("/cluster", PRIMARY_HOST)
        raise Failure(archive_delay(waited, backrest.version(), cluster, JOURNAL))
    if FAILURE.exists():
        raise Failure(FAILURE.read_text())
    tested = tested_backups(primary)
    if age(tested[-1]) > BACKUP_OVERDUE:
        raise Failure(f"the last tested backup is {age(tested[-1]) / HOUR:.0f} h old")
    if problem := describe_damage(tested):
        raise Failure(problem)


def complete_at(backup: Document) -> str:
    return time.strftime("%Y-%m-%dT%H%M%SZ", time.gmtime(backup["timestamp"]["stop"] + 1))


def list_backups() -> None:
    print(f"{'DATABASE':30}  {'COMPLETE AT':18}  {'SIZE':>8}  TRIAL")
    for backup in backups():
        size, result = backup["info"]["size"] >> 20, "passed" if has_passed_test(backup) else "-"
        print(f"{backup['stanza']:30}  {complete_at(backup)}  {size:7}M  {result}")


def delete(stanza: str) -> None:
    primary = production()
    if stanza == stanza_of(primary) or stanza not in {it["stanza"] for it in backups()}:
        raise Failure(f'{stanza} is in use, or not in "archive list"')
    tested_backups(primary)
    run(*PGBACKREST, f"--stanza={stanza}", "stop")
    run(*PGBACKREST, f"--stanza={stanza}", "--pg1-path=/nonexistent", "--force", "stanza-delete")
    say(f"Deleted the backups and the WAL of {stanza}")


def make_first_backup() -> None:
    """It does not wait for the timer. After a boot, it may have to wait for a primary."""
    for pause in [5, 10, 20, 40, 80, 160, 320, 640, 0]:
        if subprocess.run([sys.argv[0], "backup", "--if-due"], check=False).returncode == 0:
            break
        time.sleep(pause)


def serve() -> None:
    options: Document = {"repo1-path": f"{os.environ['STATE_DIRECTORY']}/repository"}
    options |= {"repo1-bundle": "y", "repo1-retention-full-type": "time", "expire-auto": "n"}
    options |= {"start-fast": "y", "archive-mode-check": "n", "archive-timeout": 300}
    backrest.configure(options | backrest.server(os.environ["ARCHIVE_PORT"]))
    with subprocess.Popen([*PGBACKREST, "server"]) as server:
        threading.Thread(target=make_first_backup, daemon=True).start()
    raise Failure(f"the server of pgBackRest has ended with {server.returncode}")


match sys.argv[1:]:
    case ["list"]:
        main(list_backups)
    case ["backup"] | ["backup", "--if-due"]:
        main(lambda: back_up_and_note(is_forced="--if-due" not in sys.argv))
    case ["accept-damage"]:
        main(accept_damage)
    case ["delete", name]:
        main(lambda: delete(name))
    case ["check"]:
        main(check)
    case ["serve"]:
        main(serve)
    case _:
        sys.exit(__doc__)
