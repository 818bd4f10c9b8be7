"""The data directories of a member."""

import os
import re
from contextlib import closing, suppress
from pathlib import Path

import psycopg2

from decide.versions import Database
from member import DATA, STATE
from postgres import production, version_in, version_of


def database_in(directory: Path) -> Database | None:
    """Needs no program, which the machine may lack: pg_control begins with the identifier."""
    version = version_in(directory)
    with suppress(FileNotFoundError), (directory / "global/pg_control").open("rb") as control:
        identifier = control.read(8)
        if version and len(identifier) == 8:
            return Database(str(memoryview(identifier).cast("Q")[0]), version)
    return None


def databases() -> dict[str, Database]:
    names = (name for name in os.listdir(STATE) if re.fullmatch(r"data(-\d+-\d+)?", name))
    return {name: found for name in sorted(names) if (found := database_in(STATE / name))}


def needed_version() -> int | None:
    """Returns the version of this member's data, or else that of the primary, which it will copy."""
    if own := version_in(DATA):
        return own
    with suppress(psycopg2.Error), closing(production()) as primary:
        return version_of(primary)
    return None
