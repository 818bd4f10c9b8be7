"""Why a member is not ready. "fleetctl why" shows about 160 characters of the answer."""

from dataclasses import dataclass

from decide import Document

# A standby that has replayed nothing for this many seconds will not catch up by itself.
STUCK = 60
FULL = 64 << 20


@dataclass
class Member:
    """What a member knows about itself."""

    name: str
    # The beginning of a command that runs in its unit.
    command: str
    journal: str
    free_bytes: int
    # For how many seconds its state and its position have been the same.
    unchanged: float
    # Why it must not lead.
    reason_to_wait: str | None = None


def problem(own: Member, cluster: Document) -> str:
    """Returns the cause and the remedy for a member that is neither primary nor synchronous."""
    members = {member["name"]: member for member in cluster.get("members", [])}
    if own.free_bytes < FULL:
        return "its disk is full"
    if own.name not in members:
        return "Patroni has not reached the cluster's store"
    if any(member["role"] == "leader" for member in members.values()):
        return problem_of_standby(own, members)
    if cluster.get("pause"):
        return "no primary: Patroni is paused, as during an upgrade"
    if own.reason_to_wait:
        return f"no primary: {own.reason_to_wait}"
    if any(it["role"] == "sync_standby" and is_running(it) for it in members.values()):
        return "no primary: waiting for Patroni to elect a synchronous standby"
    return f"no primary; start the last one, or give up its latest commits: {own.command} take-over"


def is_running(member: Document) -> bool:
    return member.get("state") in ("running", "streaming", "in archive recovery")


def problem_of_standby(own: Member, members: dict[str, Document]) -> str:
    state = members[own.name].get("state")
    if state == "creating replica":
        return "copying the database from the primary"
    if state in ("stopped", "stopping"):
        return f"PostgreSQL is stopped, as for pg_rewind; see {own.journal}"
    if "failed" in str(state):
        return f"PostgreSQL does not start; see {own.journal}"
    if own.unchanged < STUCK:
        return "catching up with the primary"
    if not any(it["role"] == "sync_standby" for name, it in members.items() if name != own.name):
        return f"does not catch up, and no other standby is in sync; see {own.journal}"
    return (
        "does not catch up; to delete its data and copy again: "
        f"{own.command} patronictl reinit --force pg {own.name}"
    )


def archive_delay(seconds: int, own_version: str, cluster: Document, journal: str) -> str:
    """Returns why WAL has waited for the archive."""
    for member in cluster.get("members", []):
        version = member.get("tags", {}).get("pgbackrest", own_version)
        if member["role"] == "leader" and version != own_version:
            return (
                f"WAL is not archived: pgBackRest is {own_version} here, and {version} on "
                f"{member['name']}; install the same version on all machines"
            )
    return f"WAL has waited for the archive for {seconds} s; see {journal}"
