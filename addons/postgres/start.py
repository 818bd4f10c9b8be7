#!/usr/bin/python3 -B
"""start.py PATRONI.YML USER: prepares a member, and becomes its Patroni."""

import os
import pwd
import shutil
import sys
from pathlib import Path

import yaml

import backrest
import directories
import settings
from decide import Document, Failure
from decide.configuration import OWN, with_declared
from decide.versions import ACTIVE, renames, to_run
from member import (
    ADDRESS,
    CONFIGURATION,
    DATA,
    PREFIX,
    PRIMARY,
    PRIMARY_HOST,
    RUNTIME,
    STATE,
    TAG,
    WATCHED,
    accepts_connections,
)
from postgres import DECLARED, HERE, installed, main, programs, say
from store import Store


def become(name: str) -> None:
    user = pwd.getpwnam(name)
    os.initgroups(user.pw_name, user.pw_gid)
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)


def write(configuration: Document) -> None:
    CONFIGURATION.touch(0o600)
    CONFIGURATION.write_text(yaml.safe_dump(configuration))


def select_data(store: Store) -> None:
    """Puts the valid database in its place."""
    is_name_taken = not DATA.exists() and accepts_connections(PRIMARY_HOST)
    valid, stored, _ = store.read()
    # The name would lead some of that server's clients to an empty database.
    if is_name_taken and valid is None:
        raise Failure(
            f'another PostgreSQL has the name; dump it, and "fleetctl stop {PREFIX}{PRIMARY}"'
        )
    for old, new in renames(directories.databases(), stored.get(OWN, {}), valid):
        say(f"Renaming {STATE / old} to {new}")
        if new == ACTIVE and DATA.exists() and not directories.database_in(DATA):
            # An interrupted copy of the abandoned database.
            shutil.rmtree(DATA)
        (STATE / old).rename(STATE / new)


def start() -> None:
    if not shutil.which("pgbackrest"):
        raise Failure("install the packages pgbackrest and python3-cryptography")
    fleet = settings.fleet_options()
    become(sys.argv[2])
    declared = settings.declared(Path(sys.argv[1]))
    configuration = settings.complete(declared, fleet)
    write(configuration)
    store = Store()
    select_data(store)

    own = programs(to_run(directories.needed_version(), DECLARED, installed()))
    settings.check_parameters(declared, own)
    shared = declared["bootstrap"]["dcs"]
    store.edit(lambda stored: with_declared(stored, shared))
    configuration["bootstrap"]["dcs"] = with_declared(shared, shared)
    configuration["postgresql"]["bin_dir"] = str(own)
    write(configuration)
    ADDRESS.write_text(settings.connect_addresses(settings.own_host() or settings.HOST_NAME))
    # watch.py removes this file when that is safe.
    TAG.write_text(f"tags: {{nofailover: true, starting: '{os.environ['INVOCATION_ID']}'}}\n")
    backrest.configure(backrest.archive_client())
    # For push-wal and fetch-wal. Patroni hides its own variables from PostgreSQL.
    os.environ["SUPERUSER_PASSWORD"] = os.environ["PATRONI_SUPERUSER_PASSWORD"]
    os.environ.update(STANZA=backrest.STANZA, PROGRAMS=str(own))
    WATCHED.touch()
    os.execv(HERE / "bin/patroni", ["patroni", str(RUNTIME)])


main(start)
