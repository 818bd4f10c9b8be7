"""Replaces databases of production, and keeps the former ones.

The new databases are loaded under other names, and one transaction swaps all names. So an interruption
changes nothing, and the standbys and the archive follow as with any other write.
"""

import re
import time
from concurrent.futures import ThreadPoolExecutor, wait
from hashlib import sha256

from postgres import Failure, production, query

INCOMING = "fleet_incoming_"
REPLACED = re.compile(r"_before_\d{8}_\d{6}$")
ALL = "SELECT datname FROM pg_database"
DISCONNECT = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = ANY(%s)"


def incoming(name):
    """Returns the name under which a database is loaded."""
    return INCOMING + sha256(name.encode()).hexdigest()[:16]


def begin():
    """Returns a connection that excludes other replacements. Removes what an interrupted one has left."""
    primary = production("template1")
    if query(primary, "SELECT pg_try_advisory_lock(7443)") != [(True,)]:
        raise Failure("another promote or import is running")
    for [name] in query(primary, ALL):
        if name.startswith(INCOMING):
            query(primary, "DROP DATABASE {} WITH (FORCE)", names=[name])
    return primary


def swap(primary, names):
    for name in names:
        query(production(incoming(name)), "ANALYZE")
    ending = time.strftime("_before_%Y%m%d_%H%M%S", time.gmtime())
    kept = {name: name[:40] + ending for [name] in query(primary, ALL) if name in names}
    renames = [*kept.items(), *((incoming(name), name) for name in names)]
    statements = "ALTER DATABASE {} RENAME TO {};" * len(renames)
    # A rename keeps new clients out, and waits five seconds for the present ones to leave.
    other = production("template1")
    with ThreadPoolExecutor() as pool:
        renamed = pool.submit(query, primary, statements, names=sum(renames, ()))
        while wait([renamed], 0.2).not_done:
            query(other, DISCONNECT, [old for old, _ in renames])
        renamed.result()
    for name in names:
        outcome = f"replaced; the former one is now {kept[name]}" if name in kept else "created"
        print(f"Database {name} {outcome}")
