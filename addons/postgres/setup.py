#!/usr/bin/python3 -B
"""Completes a deployment of the members: what they cannot do one at a time."""

import json
import os
import subprocess
import time
from collections.abc import Callable
from contextlib import closing, suppress

import psycopg2

from decide import Document, Failure
from decide.configuration import OWN
from decide.health import is_running
from decide.versions import to_upgrade
from member import PREFIX, PRIMARY, PRIMARY_HOST, UNIT, ask, get, members
from postgres import DECLARED, column, main, production, query, run, say, version_of, wait_until

# Patroni's defaults for the limits that no standby may have below those of its primary.
LIMITS = {
    "max_connections": 100,
    "max_locks_per_transaction": 64,
    "max_prepared_transactions": 0,
    "max_wal_senders": 10,
    "max_worker_processes": 8,
}
# A standby needs a second one if it restarts before it has replayed the primary's.
MAX_RESTARTS = 10
# A member that is down for longer gets the settings when it returns.
START_PATIENCE = 20


def expect(condition: Callable[[], object], what: str, seconds: float) -> None:
    problem = f'no {what} after {seconds:.0f} s; see "fleetctl why {UNIT}"'
    wait_until(condition, seconds, problem, pause=1)


def leader() -> str:
    [name] = [name for name, member in members(PRIMARY_HOST).items() if member["role"] == "leader"]
    return name


def has_standby() -> bool:
    """Asks PostgreSQL. What Patroni has in the store may be from before a restart."""
    with suppress(psycopg2.Error), closing(production()) as primary:
        return bool(
            query(primary, "SELECT FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')")
        )
    return False


def execute(*line: str) -> None:
    """Runs a command in another unit. Its messages go to this unit's journal."""
    ended = subprocess.run(["fleetctl", "exec", *line], stdin=subprocess.DEVNULL, check=False)
    if ended.returncode:
        raise SystemExit(1)


def upgrade(version: int) -> None:
    program = "--machine", leader(), UNIT, f"/opt/fleet/{UNIT}/@postgres/upgrade.py"
    execute(*program, "check", str(version))
    execute(f"{UNIT}-archive", "archive", "backup")
    execute(*program, "run", str(version))

    def is_upgraded() -> bool:
        return bool(get("/patroni", PRIMARY_HOST).get("server_version", 0) // 10000 == version)

    expect(is_upgraded, f"primary with PostgreSQL {version}", 300)
    say(f"The primary runs PostgreSQL {version}. Commits wait until a standby has copied it.")
    expect(has_standby, "synchronous standby", 24 * 3600)


def statuses() -> list[tuple[Document, Document]]:
    """Returns the members with their own statuses, the leader first. Waits for those that start."""
    deadline = time.monotonic() + START_PATIENCE
    while True:
        known = sorted(members(PRIMARY_HOST).values(), key=lambda it: it["role"] != "leader")
        found = [(member, get("/patroni", member["host"], timeout=2)) for member in known]
        if found and all(is_running(status) for _, status in found):
            return found
        if time.monotonic() > deadline:
            if not found:
                raise Failure(f'the primary does not answer; see "fleetctl why {UNIT}"')
            return [(member, status) for member, status in found if is_running(status)]
        time.sleep(1)


def has_higher_limit(member: Document) -> bool:
    """A standby keeps a limit until the primary has lowered it, and Patroni may forget that restart."""
    wanted = LIMITS | get("/config", PRIMARY_HOST).get("postgresql", {}).get("parameters", {})
    with closing(production(standby=member["host"])) as server:
        found = query(
            server, "SELECT name, setting FROM pg_settings WHERE name = ANY(%s)", [*LIMITS]
        )
    return any(int(value) > int(wanted[name]) for name, value in found)


def next_to_restart() -> Document | None:
    for member, status in statuses():
        # A standby that cannot replay its WAL may refuse connections.
        with suppress(psycopg2.OperationalError):
            if status.get("pending_restart") or has_higher_limit(member):
                return member
    return None


def restart_for_settings() -> None:
    for _ in range(MAX_RESTARTS):
        if not (member := next_to_restart()):
            return
        status, text = ask("/restart", {"timeout": 300}, member["host"], timeout=330)
        if status != 200:
            raise Failure(f"cannot restart {member['name']} for its new settings: {text}")
        say(f"Restarted {member['name']} for its new settings")
        expect(has_standby, "synchronous standby", 300)
    raise Failure(f'the settings do not take effect; see "fleetctl journal {UNIT}"')


def refuse_empty_successor() -> None:
    """An application that had "--postgres" must not continue without its data."""
    primary, user, database = production(), os.environ["PGUSER"], os.environ["PGDATABASE"]
    former = f"/var/lib/{PREFIX}{PRIMARY}"
    if database in column(primary, "SELECT datname FROM pg_database"):
        return
    if any(
        it["name"] == former for it in json.loads(run("fleetctl", "volume", "list", "-o", "json"))
    ):
        if user not in column(primary, "SELECT rolname FROM pg_roles"):
            query(primary, "CREATE ROLE {} LOGIN", names=[user])
        raise Failure(
            f"the data is still in the volume {former}; load its dump with "
            f'"fleetctl exec --machine {leader()} {UNIT} import {database}", '
            "or remove the volume, and apply again"
        )


def set_up() -> None:
    expect(has_standby, "primary with a synchronous standby", 300)
    state = get("/config", PRIMARY_HOST).get(OWN, {})
    if version := to_upgrade(version_of(production()), DECLARED, state):
        upgrade(version)
        return
    if "reverted" in state:
        ask("/config", {OWN: {"reverted": None}}, PRIMARY_HOST, method="PATCH")
    if "DATABASE_URL" in os.environ:
        refuse_empty_successor()
    restart_for_settings()


main(set_up)
