"""The decisions of the programs. These modules have no I/O and no clock."""

from typing import Any

# An object of JSON or YAML, as Patroni and pgBackRest write it.
Document = dict[str, Any]


class Failure(Exception):
    """An error whose message says all."""
