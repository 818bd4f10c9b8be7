"""Which major version and which data directory a member runs, and when the database is upgraded.

An upgrade makes a new database, with another system identifier. The store names the valid one, and
each member keeps the others aside. So one write to the store completes an upgrade, or returns from it.
"""

from dataclasses import dataclass

from decide import Document, Failure

ACTIVE = "data"
DECLARATION = "the file postgres-version"


@dataclass(frozen=True)
class Database:
    identifier: str
    version: int

    @property
    def directory(self) -> str:
        """Its name while it is set aside."""
        return f"data-{self.version}-{self.identifier}"


@dataclass(frozen=True)
class Declared:
    version: int | None
    # "fleetctl apply" has chosen it from the machines' packages.
    is_assumed: bool = False


def renames(
    present: dict[str, Database], state: Document, valid: str | None
) -> list[tuple[str, str]]:
    """Returns how a member renames its directories. `valid` is the identifier that Patroni demands.

    A member sets aside only a database that an upgrade has replaced. Patroni refuses any other.
    """
    active = present.get(ACTIVE)
    if not valid or valid != state.get("database"):
        return []
    if active and (active.identifier == valid or active.identifier not in state["versions"]):
        return []
    steps = [(ACTIVE, active.directory)] if active else []
    return steps + [(name, ACTIVE) for name, it in present.items() if it.identifier == valid][:1]


def to_run(existing: int | None, declared: Declared, installed: list[int]) -> int:
    """Returns the version of a member. `existing` is that of its data, or else that of the primary."""
    version = existing or declared.version or max(installed, default=None)
    if version not in installed:
        raise Failure(f"install the package postgresql{f'-{version}' if version else ''}")
    if declared.is_assumed and version < (declared.version or 0):
        raise Failure(f"the data is from PostgreSQL {version}; write {version} into {DECLARATION}")
    return version


def to_upgrade(running: int, declared: Declared, state: Document) -> int | None:
    """Returns the version to which the database is to be upgraded, if any."""
    if declared.is_assumed or declared.version in (None, running):
        return None
    if declared.version and declared.version < running:
        raise Failure(
            f"the data is from PostgreSQL {running}; write {running} into {DECLARATION}, or give up "
            'the writes since the upgrade with the command "revert-upgrade"'
        )
    if state.get("reverted") == declared.version:
        raise Failure(f"the upgrade was reverted; write {running} into {DECLARATION}, and apply")
    return declared.version
