#!/usr/bin/python3 -B
"""restore.py TIME: runs a copy of the database as it was at that time.

The time "previous" is the end of the archive of a lost cluster. If there are several, a name from
"archive list" chooses one.
"""

import sys
import time
from datetime import datetime

import psycopg2

import backrest
from decide import Document, Failure, backups
from decide.configuration import OWN
from member import PRIMARY_HOST, UNIT, get, notify_ready
from postgres import main, production, say
from recovery import archive_until_now, reset_unlogged, start_copy


def choose(text: str) -> tuple[Document, datetime | None]:
    """Returns the base backup, and the time at which the replay ends."""
    is_time = text != "previous" and not text.startswith(backrest.STANZA)
    until = backups.parse_time(text, time.time()) if is_time else None
    listed = backrest.backups()
    try:
        if until:
            abandoned = get("/config", PRIMARY_HOST).get(OWN, {}).get("abandoned", {})
            return backups.before(listed, until, abandoned), until
        if text == "previous":
            return backups.previous(listed, backrest.stanza_of(production())), None
        return backups.named(listed, text), None
    except Failure as error:
        raise Failure(f'{error}; see "fleetctl exec {UNIT}-archive archive list"') from error


def restore() -> None:
    backrest.RUNTIME.mkdir(0o700)
    backrest.configure(backrest.archive_client())
    backup, until = choose(sys.argv[1])
    if until:
        try:
            archive_until_now(production())
        except (Failure, psycopg2.Error) as error:
            say(f"The latest commits may not be in the archive: {error}")
    else:
        # for promote.py
        (backrest.RUNTIME / "lost").touch()
    say(f"Restoring backup {backup['label']} of {backup['stanza']}")
    server = reset_unlogged(start_copy(backrest.RUNTIME, backup, until), backrest.RUNTIME)
    notify_ready()
    sys.exit(server.wait())


main(restore)
