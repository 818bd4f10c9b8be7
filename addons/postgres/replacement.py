"""Replaces databases of production, and keeps the former ones.

The new databases are loaded under other names, and one transaction swaps all names. So an interruption
changes nothing, and the standbys and the archive follow as with any other write.
"""

import os
import re
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing
from hashlib import sha256

import psycopg2

from decide import Failure
from loading import LOADER
from postgres import Connection, column, production, query, say, wait_until

INCOMING = "fleet_incoming_"
REPLACED = re.compile(r"_before_\d{8}_\d{6}$")
ALL = "SELECT datname FROM pg_database"
DISCONNECT = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = ANY(%s)"
STANDBY_PATIENCE = 60
# The roles that own something in a database, or have rights or settings there.
USED_ROLES = """SELECT rolname FROM pg_roles, pg_database d WHERE datname = %s AND (
    EXISTS (SELECT FROM pg_shdepend WHERE refobjid = pg_roles.oid
        AND (dbid = d.oid OR (classid, objid) = (d.tableoid, d.oid)))
    OR (d.oid, pg_roles.oid) IN (SELECT setdatabase, setrole FROM pg_db_role_setting))"""


def incoming(name: str) -> str:
    """Returns the name under which a database is loaded."""
    return INCOMING + sha256(name.encode()).hexdigest()[:16]


def begin() -> Connection:
    """Returns a connection that excludes other replacements. Removes what an interrupted one has left."""
    primary = production("template1")
    if column(primary, "SELECT pg_try_advisory_lock(7443)") != [True]:
        raise Failure("another promote or import is running")
    for name in column(primary, ALL):
        if name.startswith(INCOMING):
            query(primary, "DROP DATABASE {} WITH (FORCE)", names=[name])
    query(primary, "DROP ROLE IF EXISTS {}", names=[LOADER])
    return primary


def standbys(primary: Connection) -> list[str]:
    """Returns their addresses."""
    if "PATRONI_SUPERUSER_PASSWORD" not in os.environ:
        return []
    from member import PRIMARY_HOST, members

    known = members(PRIMARY_HOST).values()
    if not known:
        return column(primary, "SELECT host(client_addr) FROM pg_stat_replication")
    return [member["host"] for member in known if member["role"] != "leader"]


def disconnect_readers(standby: str, former: list[str]) -> None:
    """A standby replays a rename without waiting for its clients, which would read old data for ever."""
    try:
        with closing(production("template1", standby)) as server:
            wait_until(
                lambda: set(former) <= set(column(server, ALL)), STANDBY_PATIENCE, "it is behind"
            )
            query(server, DISCONNECT, former)
    except (Failure, psycopg2.Error) as error:
        cause = str(error).split("\n")[0]
        say(
            f"Restart the clients of the standby {standby}, which keep the former database: {cause}"
        )


def swap(primary: Connection, names: list[str]) -> None:
    for name in names:
        with closing(production(incoming(name))) as loaded:
            try:
                query(loaded, "ANALYZE")
            except psycopg2.DatabaseError as error:
                say(f"Some tables of {name} have no statistics: {error.diag.message_primary}")
    ending = time.strftime("_before_%Y%m%d_%H%M%S", time.gmtime())
    kept = {name: name[:40] + ending for name in column(primary, ALL) if name in names}
    renames = [*kept.items(), *((incoming(name), name) for name in names)]
    statements = "ALTER DATABASE {} RENAME TO {};" * len(renames)
    # A rename keeps new clients out, and waits five seconds for the present ones to leave.
    other = production("template1")
    with ThreadPoolExecutor() as pool:
        renamed = pool.submit(query, primary, statements, names=sum(renames, ()))
        while wait([renamed], 0.2).not_done:
            query(other, DISCONNECT, [old for old, _ in renames])
        renamed.result()
    for standby in standbys(primary) if kept else []:
        disconnect_readers(standby, list(kept.values()))
    for name, former in kept.items():
        left = set(column(primary, USED_ROLES, former)) - set(column(primary, USED_ROLES, name))
        if left:
            say(f"These roles had rights in {name}, and have none now: {', '.join(sorted(left))}")
    for name in names:
        outcome = f"replaced; the former one is now {kept[name]}" if name in kept else "created"
        say(f"Database {name} {outcome}")
