#!/usr/bin/python3 -B
"""upgrade.py check|run VERSION: upgrades the database, on the machine of the primary.

Under the name revert-upgrade, it returns to the database as it was just before the last upgrade.
"""

import fcntl
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import directories
import settings
from decide import Document, Failure
from decide.configuration import OWN, merged
from decide.election import Position
from decide.versions import ACTIVE, DECLARATION, Database
from member import DATA, NAME, RUNTIME, STATE, UNIT, UPGRADE_LOCK, ask, get, members
from postgres import HERE, main, programs, run, say
from store import Store

# Without a standby and an archive, the server must still commit, and keep its WAL.
ALONE = "-c synchronous_standby_names= -c archive_command=false -c ssl=off"
SEGMENT_MEGABYTES = "2"


def upgrade_data(version: int, *options: str) -> None:
    """The script explains its failure itself."""
    line = [f"{HERE}/upgrade-data", str(DATA), str(version), ALONE, *options]
    if subprocess.run(line, cwd=RUNTIME, check=False).returncode:
        raise SystemExit(1)


def check_settings(version: int) -> None:
    """No member would start with a parameter that the other version lacks."""
    try:
        declared = settings.declared(Path(f"/opt/fleet/{UNIT}/patroni.yml"))
        settings.check_parameters(declared, programs(version))
    except Failure as error:
        raise Failure(f"for PostgreSQL {version}: {error}; the database is unchanged") from error


def check(version: int) -> None:
    if ask("/primary")[0] != 200 or get("/patroni").get("pause"):
        raise Failure(f'{NAME} is not the primary, or Patroni is paused; see "fleetctl why {UNIT}"')
    check_settings(version)
    upgrade_data(version, "--check")


@contextmanager
def paused(store: Store, present: Database) -> Iterator[None]:
    """Keeps all members from leading. If this program is killed, watch.py ends the pause."""
    state = {"upgrading": NAME, "database": present.identifier}
    state_with_version = state | {"versions": {present.identifier: present.version}}
    with UPGRADE_LOCK.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        try:
            store.edit(lambda stored: merged(stored, {"pause": True, OWN: state_with_version}))
            yield
        finally:
            store.end_pause(NAME)


def await_pause() -> None:
    for _ in range(30):
        hosts = [member["host"] for member in members().values()]
        if hosts and all(get("/patroni", host).get("pause") for host in hosts):
            return
        time.sleep(1)
    raise Failure(f'a member does not pause; see "fleetctl why {UNIT}"')


def record(store: Store, database: Database, more: Document) -> None:
    """Makes a database the valid one."""

    def change(stored: Document) -> Document:
        # Another member may have led since then, and would have later commits.
        if stored.get(OWN, {}).get("upgrading") != NAME or not stored.get("pause"):
            raise Failure("the pause has ended too early; the database is unchanged")
        state = {
            "database": database.identifier,
            "versions": {database.identifier: database.version},
        }
        return merged(stored, {OWN: state | more})

    store.edit(change)


def last_checkpoint(database: Database) -> Position:
    control = run(programs(database.version) / "pg_controldata", DATA, env={"LC_ALL": "C"})
    [(high, low)] = re.findall(r"Latest checkpoint location: +(\w+)/(\w+)", control)
    [timeline] = re.findall(r"Latest checkpoint's TimeLineID: +(\d+)", control)
    return int(timeline), (int(high, 16) << 32) + int(low, 16)


def upgrade(version: int) -> None:
    store, old = Store(), directories.databases()[ACTIVE]
    with paused(store, old):
        await_pause()
        if ask("/primary")[0] != 200:
            raise Failure(f"{NAME} is no longer the primary; the database is unchanged")
        run(programs(old.version) / "pg_ctl", "stop", "--pgdata", DATA, "--timeout=600")
        end = last_checkpoint(old)
        upgrade_data(version, SEGMENT_MEGABYTES)
        result = Path(f"{DATA}.upgraded")
        new = directories.database_in(result)
        if not new:
            raise Failure(f"pg_upgrade has left no database in {result}")
        result.rename(STATE / new.directory)
        record(store, new, {"previous": old.identifier, "end": end, "required": None})
    say(f"Upgraded to PostgreSQL {version}. Each member keeps {STATE / old.directory}.")


def revert() -> None:
    store, present = Store(), directories.databases()
    state = store.read()[1].get(OWN, {})
    old = next((it for it in present.values() if it.identifier == state.get("previous")), None)
    if not old:
        raise Failure(f"{NAME} has no database from before an upgrade")
    check_settings(old.version)
    new = Database(state["database"], state["versions"][state["database"]])
    if sys.argv[1:] != ["--yes"]:
        raise Failure(
            f"this returns to PostgreSQL {old.version}, without the writes since the upgrade; "
            "to do that, add --yes"
        )
    with paused(store, new):
        more = {"previous": None, "reverted": new.version, "required": state["end"]}
        record(store, old, more | {"abandoned": {new.identifier: time.time()}})
        # It names the members that have all commits of the new database.
        store.client.delete_sync_state()
    say(f"Returning to PostgreSQL {old.version}. The later writes stay in {STATE / new.directory}.")
    say(f"Now write {old.version} into {DECLARATION}, and apply.")


match sys.argv[1:]:
    case _ if Path(sys.argv[0]).name == "revert-upgrade":
        main(revert)
    case ["check", text]:
        main(lambda: check(int(text)))
    case ["run", text]:
        main(lambda: upgrade(int(text)))
    case _:
        sys.exit(__doc__)
