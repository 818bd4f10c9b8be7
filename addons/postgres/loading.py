"""Loads parts of a dump into production.

The functions in a dump run while its tables and rows are loaded, with the rights of the session. So
the superuser loads no objects of an application: a role that exists only for this purpose does.
"""

import argparse
import os
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile

from decide import Failure
from decide.dump import entries
from postgres import Connection, installed, programs, query, run, superuser

LOADER = "fleet_loader"
MAX_MESSAGE = 1000
WITHOUT = "--without TEXT leaves out objects"
# Edits of the settings with which pg_restore begins. Earlier servers refuse one of version 17, and a
# materialized view may read a table with forced row security.
SETTINGS = "/^SET transaction_timeout = 0;$/d; /^SET row_security = off;$/d;"
# The functions of an application may rely on its path. For the superuser, that is not safe.
USUAL_PATH = (
    "/^SELECT pg_catalog.set_config(.search_path/s/.*/SELECT set_config('search_path', "
    "'public,' || string_agg(extnamespace::regnamespace::text, ','), false) FROM pg_extension;/;"
)
# The variables of a program of PostgreSQL.
Login = dict[str, str]


class Dump:
    """A file of "pg_dump --format=custom"."""

    def __init__(self, path: str, version: int) -> None:
        self.path, self.programs = path, programs(version)
        try:
            listing = run(self.programs / "pg_restore", "--list", path)
        except Failure as error:
            if "unsupported version" not in str(error):
                raise
            listing = self.list_with_latest_version()
        self.entries = entries(listing)

    def list_with_latest_version(self) -> str:
        clients = Path("/usr/lib/postgresql").glob("*/bin/pg_restore")
        self.programs = max(clients, key=lambda path: float(path.parts[-3])).parent
        try:
            return run(self.programs / "pg_restore", "--list", self.path)
        except Failure as error:
            remedy = f"install a postgresql-client later than {installed()[-1]} on this machine"
            raise Failure(f"a later pg_dump has written the dump; {remedy}") from error

    def database_entries(self) -> list[str]:
        """Returns the entries that only --create loads: the database, its settings and its rights."""
        listed = entries(run(self.programs / "pg_restore", "--list", "--create", self.path))
        others = set(self.entries)
        return [entry for entry in listed if entry not in others]

    def database(self) -> str:
        """Returns the statements of these entries."""
        options = "--create", "--no-owner", "--use-list=/dev/stdin", "--file=-"
        own = "\n".join(self.database_entries())
        return run(self.programs / "pg_restore", *options, self.path, input=own)

    def load(
        self, part: list[str], login: Login, *options: str, is_required: bool = True, edit: str = ""
    ) -> str:
        """Returns psql's messages. Unless the part is required, it continues after an error.

        `edit` is a program for sed.
        """
        if not part:
            return ""
        edits = SETTINGS + (USUAL_PATH if login["PGUSER"] == LOADER else "")
        with NamedTemporaryFile("w") as chosen:
            print(*part, sep="\n", file=chosen, flush=True)
            line = [str(self.programs / "pg_restore"), f"--use-list={chosen.name}", "--file=-"]
            with (
                subprocess.Popen([*line, *options, self.path], stdout=subprocess.PIPE) as source,
                subprocess.Popen(
                    ["sed", "-e", f"1,30{{{edits}}};{edit}"],
                    stdin=source.stdout,
                    stdout=subprocess.PIPE,
                ) as script,
            ):
                if source.stdout:
                    source.stdout.close()
                messages = self.execute(login, is_required, stdin=script.stdout)
        if source.returncode or script.returncode:
            raise Failure("the dump is incomplete")
        return messages

    def execute(self, login: Login, is_required: bool, **source: object) -> str:
        """Runs psql with `stdin` or `input`."""
        mode = "--echo-errors", f"--set=ON_ERROR_STOP={is_required:d}"
        line = [self.programs / "psql", "--no-psqlrc", "--quiet", "--output=/dev/null", *mode]
        environment = os.environ | login | {"LC_ALL": "C.UTF-8"}
        ended = subprocess.run(  # type: ignore[call-overload]
            line,
            env=environment,
            stderr=subprocess.PIPE,
            errors="surrogateescape",
            check=False,
            **source,
        )
        if ended.returncode:
            raise Failure(ended.stderr.split(" CONNECTION '")[0][:MAX_MESSAGE])
        return str(ended.stderr)


def add_without(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--without",
        action="append",
        default=[],
        metavar="TEXT",
        help='leave out the objects whose line in "pg_restore --list" has this text; can be repeated',
    )


def acting_as(login: Login, role: str) -> Login:
    """New objects then belong to this role."""
    escaped = role.replace("\\", "\\\\").replace(" ", "\\ ")
    return login | {"PGOPTIONS": f"{login['PGOPTIONS']} -c role={escaped}"}


def as_superuser(database: str) -> Login:
    return superuser() | {"PGDATABASE": database}


@contextmanager
def as_member(primary: Connection, database: str, roles: list[str]) -> Iterator[Login]:
    """Returns a login with the rights of these roles. replacement.begin() drops one that is left."""
    password = secrets.token_hex(24)
    statement = "CREATE ROLE {} LOGIN PASSWORD %s IN ROLE " + ", ".join("{}" for _ in roles)
    query(primary, statement, password, names=[LOADER, *roles])
    try:
        yield as_superuser(database) | {"PGUSER": LOADER, "PGPASSWORD": password}
    finally:
        query(primary, "DROP ROLE {}", names=[LOADER])
