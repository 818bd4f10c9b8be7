#!/usr/bin/python3 -B
"""Makes the databases of this copy those of production."""

import argparse
import os
import sys
from contextlib import closing
from pathlib import Path
from tempfile import NamedTemporaryFile

from decide import Failure, dump
from decide.dump import Loader
from loading import WITHOUT, Dump, acting_as, add_without, as_member, as_superuser
from postgres import (
    DATABASES,
    Connection,
    column,
    connect,
    main,
    programs,
    query,
    run,
    say,
    version_of,
)
from replacement import INCOMING, REPLACED, USED_ROLES, begin, incoming, swap

COPY = Path(os.environ.get("PGHOST", ""))
# Has the name of the database that is renamed in the copy, in case this program is killed.
RENAMED = COPY / "renamed"
RENAME = "ALTER DATABASE {} RENAME TO {}"
ROLES = "SELECT rolname FROM pg_roles WHERE rolname !~ '^pg_'"
MEMBERSHIPS = """SELECT pg_get_userbyid(member), pg_get_userbyid(roleid) FROM pg_auth_members
    WHERE member >= 16384"""
OWN_EXTENSIONS = "SELECT extname FROM pg_extension WHERE pg_get_userbyid(extowner) = %s"
UNLOGGED = """SELECT oid::regclass::text FROM pg_class
    WHERE relpersistence = 'u' AND relkind IN ('r', 'S') ORDER BY 1"""


def restore_all_roles(copy: Connection, missing: set[str], tools: Path) -> None:
    """After the loss of a cluster, its roles return as they were."""
    quoted = column(copy, "SELECT quote_ident(it) FROM unnest(%s::text[]) it", list(missing))
    beginnings = tuple(f"{verb} ROLE {role} " for role in quoted for verb in ("CREATE", "ALTER"))

    def concerns_missing(line: str) -> bool:
        words = line.replace(";", " ")
        is_grant = line.startswith("GRANT ") and any(f" {role} " in words for role in quoted)
        return is_grant or words.startswith(beginnings)

    lines = filter(concerns_missing, run(tools / "pg_dumpall", "--roles-only").splitlines())
    options = "--no-psqlrc", "--set=ON_ERROR_STOP=1", "--single-transaction", "--file=-"
    run(
        tools / "psql", *options, input="\n".join(lines), env=os.environ | as_superuser("template1")
    )
    for role in sorted(missing):
        say(f"Role {role} restored, with its password and its rights")


def restore_used_roles(copy: Connection, primary: Connection, used: set[str]) -> None:
    """These roles were dropped on purpose, but the databases cannot be loaded without them."""
    for role in sorted(used):
        [password] = column(copy, "SELECT rolpassword FROM pg_authid WHERE rolname = %s", role)
        query(primary, "CREATE ROLE {} NOLOGIN PASSWORD %s", password, names=[role])
        say(f"Role {role} created without login and memberships, because the copy uses it")


def restore_roles(copy: Connection, primary: Connection, names: list[str], tools: Path) -> None:
    """Present roles keep their passwords, which the applications have."""
    missing = set(column(copy, ROLES)) - set(column(primary, ROLES))
    if (COPY / "lost").exists():
        restore_all_roles(copy, missing, tools)
        return
    used = {role for name in names for role in column(copy, USED_ROLES, name)}
    restore_used_roles(copy, primary, missing & used)
    for role in sorted(missing - used):
        say(f"Role {role} stays dropped")
    for member, role in sorted(set(query(copy, MEMBERSHIPS)) - set(query(primary, MEMBERSHIPS))):
        if member not in missing:
            say(f"Role {member} was a member of {role}, and does not become one again")


def rename_back(copy: Connection) -> None:
    name = RENAMED.read_text() if RENAMED.exists() else ""
    if incoming(name) in column(copy, DATABASES):
        query(copy, RENAME, names=[incoming(name), name])


def send(copy: Connection, primary: Connection, name: str, version: int, texts: list[str]) -> None:
    """Only --create keeps the locale, the rights and the settings of a database, and it keeps the name."""
    new = incoming(name)
    [owner] = column(
        copy, "SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = %s", name
    )
    with closing(connect(COPY, name)) as database:
        unlogged = column(database, UNLOGGED)
        extensions = column(database, OWN_EXTENSIONS, owner)
    with NamedTemporaryFile(dir=COPY) as file:
        RENAMED.write_text(name)
        query(copy, RENAME, names=[name, new])
        try:
            run(programs(version) / "pg_dump", "--format=custom", "-Z1", f"--file={file.name}", new)
        finally:
            rename_back(copy)
        source = Dump(file.name, version)
        source.load(source.database_entries(), as_superuser("template1"), "--create")
        wanted, unwanted = dump.without(source.entries, texts)
        wanted, views = dump.without(wanted, [dump.REFRESH])
        with as_member(primary, new, [owner, "pg_write_all_data"]) as writer:
            logins = {
                Loader.SUPERUSER: as_superuser(new),
                Loader.APPLICATION: acting_as(writer, owner),
                Loader.WRITER: writer,
            }
            for loader, part in dump.steps(wanted, owner, extensions):
                source.load(part, logins[loader])
            messages = "".join(
                source.load(part, logins[loader], is_required=False)
                for loader, part in dump.steps(views, owner, [])
            )
    for line in dump.omissions(messages):
        say(line)
    for entry in unwanted:
        say(f"Left out, as you have asked: {dump.title(entry)}")
    if unlogged:
        say(f"A restore has no WAL of unlogged tables, so these start empty: {', '.join(unlogged)}")


def promote(chosen: list[str], unwanted: list[str]) -> None:
    copy, primary = connect(COPY), begin()
    rename_back(copy)
    present = [name for name in column(copy, DATABASES) if not name.startswith(INCOMING)]
    names = sorted(set(chosen)) or [name for name in present if not REPLACED.search(name)]
    if not set(names) <= set(present):
        raise Failure(f"the copy has only {', '.join(present)}")
    # After an upgrade, the copy may have an earlier version than production.
    version = max(version_of(copy), version_of(primary))
    restore_roles(copy, primary, names, programs(version))
    for name in names:
        say(f"Loading {name}")
        try:
            send(copy, primary, name, version, unwanted)
        except Failure as error:
            raise Failure(f"{error}; production is unchanged; {WITHOUT}") from error
    swap(primary, names)


parser = argparse.ArgumentParser("promote", description=__doc__)
parser.add_argument("database", nargs="*", help="by default, all")
add_without(parser)
arguments = parser.parse_args()
if not (COPY / "hba.conf").exists():
    sys.exit("promote runs only in a restored copy")
main(lambda: promote(arguments.database, arguments.without))
