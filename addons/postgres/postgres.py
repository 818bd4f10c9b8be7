"""Access to PostgreSQL and its programs."""

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from decide import Failure
from decide.versions import Declared

try:
    import psycopg2
    from psycopg2 import sql
except ImportError:
    sys.exit("install the package python3-psycopg2")

Connection = psycopg2.extensions.connection
HERE = Path(__file__).resolve().parent
VERSIONS = Path("/usr/lib/postgresql")
DATABASES = "SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate"
# The owner of a database can give it other defaults, which would apply to the superuser too.
SESSION = (
    "-c search_path=pg_catalog -c default_transaction_read_only=off -c statement_timeout=0 "
    "-c lock_timeout=0 -c idle_session_timeout=0 -c idle_in_transaction_session_timeout=0"
)
DECLARED = Declared(
    int(os.environ.get("POSTGRES_VERSION") or 0) or None,
    bool(os.environ.get("POSTGRES_VERSION_ASSUMED")),
)


def main(function: Callable[[], object]) -> None:
    """Runs a program. An expected error becomes its last line."""
    try:
        function()
    except (Failure, OSError, psycopg2.Error) as error:
        sys.exit(printable(" ".join(str(error).split())))


def printable(text: str) -> str:
    """The names in a database must not control the operator's terminal."""
    return "".join(char if char.isprintable() else "?" for char in text)


def say(text: str) -> None:
    print(printable(text), flush=True)


def run(*line: str | Path, **options: Any) -> str:
    """Returns the output of a program."""
    ended = subprocess.run(
        line, capture_output=True, text=True, errors="surrogateescape", check=False, **options
    )
    if ended.returncode:
        raise Failure(f"{Path(line[0]).name}: {ended.stderr or ended.stdout}")
    return str(ended.stdout)


def wait_until(
    condition: Callable[[], object], seconds: float, problem: str, pause: float = 0.2
) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise Failure(problem)
        time.sleep(pause)


def installed() -> list[int]:
    """Returns the major versions whose server this machine has."""
    names = (path.parts[-3] for path in VERSIONS.glob("*/bin/postgres"))
    return sorted(int(name) for name in names if name.isdigit())


def programs(version: int | None) -> Path:
    """Returns the directory with the programs of a major version."""
    if version not in installed():
        raise Failure(f"install the package postgresql-{version}")
    return VERSIONS / str(version) / "bin"


def version_in(data: Path) -> int | None:
    """Returns the major version of a data directory, or None if it has no database."""
    try:
        return int((data / "PG_VERSION").read_text())
    except (FileNotFoundError, ValueError):
        return None


def version_of(server: Connection) -> int:
    return server.server_version // 10000


def state_of(data: Path) -> str:
    """Returns the last line of postmaster.pid, by which pg_ctl waits too."""
    try:
        return "".join((data / "postmaster.pid").read_text().split()[-1:])
    except FileNotFoundError:
        return ""


def superuser() -> dict[str, str]:
    """Returns the variables with which a program of PostgreSQL logs in to the primary."""
    common = {"PGOPTIONS": f"{SESSION} -c role=none", "PGCONNECT_TIMEOUT": "5"}
    if "PATRONI_SUPERUSER_PASSWORD" not in os.environ:
        name = run(HERE / "admin", "-XAtc", "SELECT session_user", "template1").strip()
        return common | {"PGHOST": os.environ["RUNTIME_DIRECTORY"], "PGUSER": name}
    return common | {
        "PGHOST": f"{os.environ['PRIMARY']}.fleet.internal",
        "PGUSER": "postgres",
        "PGPASSWORD": os.environ["PATRONI_SUPERUSER_PASSWORD"],
        "PGTARGETSESSIONATTRS": "read-write",
    }


def connect(host: str | Path, database: str = "template1", **options: Any) -> Connection:
    defaults: dict[str, Any] = {
        "user": "postgres",
        "options": f"{SESSION} -c role=none",
        "connect_timeout": 5,
    }
    server: Connection = psycopg2.connect(host=str(host), dbname=database, **defaults | options)
    server.autocommit = True
    if version_of(server) >= 17:
        query(server, "SET transaction_timeout = 0")
    return server


def production(database: str = "postgres", standby: str | None = None) -> Connection:
    """Connects to the primary, or to the standby with this address."""
    login = superuser()
    return connect(
        standby or login["PGHOST"],
        database,
        user=login["PGUSER"],
        password=login.get("PGPASSWORD"),
        target_session_attrs="any" if standby else "read-write",
    )


def query(
    server: Connection, statement: str, *values: object, names: Iterable[str] = ()
) -> list[tuple[Any, ...]]:
    """Returns the rows of a statement. %s stands for a value, and {} for a name."""
    with server.cursor() as cursor:
        # With values, psycopg2 reads a % in a name too.
        quoted = (sql.Identifier(name.replace("%", "%%") if values else name) for name in names)
        cursor.execute(sql.SQL(statement).format(*quoted), values or None)
        return [] if cursor.description is None else cursor.fetchall()


def column(server: Connection, statement: str, *values: object) -> list[Any]:
    return [row[0] for row in query(server, statement, *values)]
