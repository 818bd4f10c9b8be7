"""Access to PostgreSQL and its programs."""

import os
import subprocess
import sys
from pathlib import Path

import psycopg2
from psycopg2 import sql

from member import PRIMARY

VERSIONS = Path("/usr/lib/postgresql")
# For the programs of PostgreSQL.
PRODUCTION = {
    "PGHOST": f"{PRIMARY}.fleet.internal",
    "PGUSER": "postgres",
    "PGPASSWORD": os.environ["PATRONI_SUPERUSER_PASSWORD"],
    "PGTARGETSESSIONATTRS": "read-write",
}
DATABASES = "SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate"


class Failure(Exception):
    """An error whose message says all."""


def main(function):
    """Runs a program. An expected error becomes its last line."""
    try:
        function()
    except (Failure, OSError, psycopg2.Error) as error:
        sys.exit(" ".join(str(error).split()))


def run(*line, **options):
    """Returns the output of a program."""
    ended = subprocess.run(line, capture_output=True, text=True, errors="replace", **options)
    if ended.returncode:
        raise Failure(f"{Path(line[0]).name}: {ended.stderr or ended.stdout}")
    return ended.stdout


def programs(data):
    """Returns the directory with the programs for a data directory. A new one gets the latest."""
    installed = [path.parts[-3] for path in VERSIONS.glob("*/bin/postgres")]
    mark = Path(data, "PG_VERSION")
    version = mark.read_text().strip() if mark.exists() else max(installed, key=float, default="")
    if version not in installed:
        raise Failure(f"install the package postgresql-{version}".rstrip("-"))
    return VERSIONS / version / "bin"


def connect(host, database="postgres", **options):
    server = psycopg2.connect(host=str(host), user="postgres", dbname=database, **options)
    server.autocommit = True
    return server


def production(database="postgres"):
    """Connects to the primary."""
    return connect(
        PRODUCTION["PGHOST"],
        database,
        password=PRODUCTION["PGPASSWORD"],
        target_session_attrs="read-write",
        connect_timeout=5,
    )


def query(server, statement, *values, names=()):
    """Returns the rows of a statement. %s stands for a value, and {} for a name."""
    with server.cursor() as cursor:
        cursor.execute(sql.SQL(statement).format(*map(sql.Identifier, names)), values or None)
        return [] if cursor.description is None else cursor.fetchall()
