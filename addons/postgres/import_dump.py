#!/usr/bin/python3 -B
"""Replaces or creates a database, from the output of "pg_dump --format=custom" on the input.

All objects then belong to the owner of the database. Unlike plain SQL, that format shows whether the
dump is complete, and cannot write to another database.
"""

import argparse
import os
import shutil
import sys
from contextlib import closing
from tempfile import NamedTemporaryFile

import psycopg2

from decide import Failure, dump
from loading import WITHOUT, Dump, Login, acting_as, add_without, as_member, as_superuser
from postgres import HERE, Connection, column, main, production, query, run, say, version_of
from replacement import begin, incoming, standbys, swap

# The owner of the present database; for a new one, the role of the same name, or else the superuser.
OWNER = """SELECT coalesce((SELECT pg_get_userbyid(datdba) FROM pg_database WHERE datname = %s),
    (SELECT rolname FROM pg_roles WHERE rolname = %s), session_user)"""
RIGHTS = """SELECT privilege_type, grantee = 0, pg_get_userbyid(grantee), is_grantable
    FROM pg_database, aclexplode(datacl) WHERE datname = %s"""
COPY_SETTINGS = """INSERT INTO pg_db_role_setting SELECT new.oid, setrole, setconfig
    FROM pg_db_role_setting, pg_database old, pg_database new
    WHERE setdatabase = old.oid AND old.datname = %s AND new.datname = %s"""
OPTIONS = "--no-owner", "--no-tablespaces"


def has_locale(server: Connection, locale: str) -> bool:
    try:
        query(server, "SELECT set_config('lc_time', %s, true)", locale)
    except psycopg2.DataError:
        return False
    return True


def portable_locale(primary: Connection, options: dict[str, str]) -> dict[str, str]:
    """A server that lacks the locale could not open the database after a failover."""
    wanted = {options[it] for it in dump.SYSTEM_LOCALES if it in options}
    wanted -= {"C", "POSIX", "C.UTF-8"}
    if not wanted:
        return options
    others = standbys(primary)
    # A single server cannot ask the machines to which it may move.
    if others:
        servers = [primary, *(production("template1", it) for it in others)]
        if all(has_locale(server, locale) for server in servers for locale in wanted):
            return options
    closest = dump.without_system_locale(options)
    new = f"ICU's {closest['ICU_LOCALE']}" if "ICU_LOCALE" in closest else closest["LOCALE"]
    say(f"The locale is {new}, because a machine may lack {', '.join(sorted(wanted))}")
    return closest


def create(primary: Connection, name: str, owner: str, locale: dict[str, str]) -> None:
    options = "".join(f" {option} %s" for option in locale)
    statement = "CREATE DATABASE {} OWNER {} TEMPLATE template0" + options
    query(primary, statement, *locale.values(), names=[name, owner])


def keep_properties(primary: Connection, old: str, new: str) -> None:
    """Gives the new database the rights and the settings of the one that it replaces."""
    if rights := query(primary, RIGHTS, old):
        query(primary, "REVOKE ALL ON DATABASE {} FROM PUBLIC", names=[new])
    for right, is_public, role, may_grant in rights:
        statement = f"GRANT {right} ON DATABASE {{}} TO {'PUBLIC' if is_public else '{}'}"
        query(primary, statement + " WITH GRANT OPTION" * may_grant, names=[new, role])
    for limit in column(primary, "SELECT datconnlimit FROM pg_database WHERE datname = %s", old):
        query(primary, "ALTER DATABASE {} CONNECTION LIMIT %s", limit, names=[new])
    query(primary, COPY_SETTINGS, old, new)


def load_extensions(source: Dump, parts: dump.Parts, owner: Login, database: str) -> None:
    """The owner may create only the trusted extensions, and may not fill their tables."""
    is_complete = not parts.unwanted
    for entry in parts.extensions:
        name = dump.title(entry).split()[2]
        if not source.load([entry], owner, *OPTIONS, is_required=False):
            continue
        try:
            source.load([entry], as_superuser(database), *OPTIONS)
        except Failure as error:
            is_complete = False
            cause = str(error).split("ERROR:  ")[-1].split("\n")[0]
            say(f"Left out the extension {name}: {cause}")
    for entry in parts.extension_data:
        try:
            source.load([entry], as_superuser(database), *OPTIONS)
        except Failure as error:
            if is_complete or "does not exist" not in str(error):
                raise
            say(f"Left out with its extension: {dump.title(entry)}")


def load(source: Dump, primary: Connection, name: str, unwanted: list[str]) -> None:
    [owner], new = column(primary, OWNER, name, name), incoming(name)
    script, parts = source.database(), dump.sort(source.entries, unwanted)
    dumped_name, locale = dump.creation(script)
    former = dump.owners(source.entries) - {owner, "pg_database_owner"}
    edit = dump.passing_rights(former, owner)
    create(primary, new, owner, portable_locale(primary, locale))
    with as_member(primary, new, [owner]) as member:
        login = acting_as(member, owner)
        source.load(parts.schemas, login, *OPTIONS)
        load_extensions(source, parts, login, new)
        source.load(parts.required, login, *OPTIONS)
        messages = source.load(parts.optional, login, *OPTIONS, is_required=False, edit=edit)
        keep_properties(primary, name, new)
        properties = dump.properties(script, dumped_name, new)
        messages += source.execute(login, is_required=False, input=properties)
    for line in dump.omissions(messages.replace(new, name)):
        say(line)
    for entry in parts.unwanted:
        say(f"Left out, as you have asked: {dump.title(entry)}")
    if former:
        say(f"The objects and rights of {', '.join(sorted(former))} now belong to {owner}")


def import_dump(name: str, unwanted: list[str]) -> None:
    with (
        closing(begin()) as primary,
        NamedTemporaryFile(dir=os.environ.get("CACHE_DIRECTORY", "/var/tmp")) as file,
    ):
        shutil.copyfileobj(sys.stdin.buffer, file)
        file.flush()
        source = Dump(file.name, version_of(primary))
        try:
            load(source, primary, name, unwanted)
        except Failure as error:
            query(primary, "DROP DATABASE IF EXISTS {} WITH (FORCE)", names=[incoming(name)])
            raise Failure(f"{error}; {name} is unchanged; {WITHOUT}") from error
        swap(primary, [name])
    if "DATABASE_URL" in os.environ:
        # The dump may lack the declared extensions.
        run(HERE / "prepare-application")


parser = argparse.ArgumentParser("import", description=__doc__)
parser.add_argument("database")
add_without(parser)
arguments = parser.parse_args()
if sys.stdin.isatty():
    parser.error("the dump is missing on the input")
main(lambda: import_dump(arguments.database, arguments.without))
