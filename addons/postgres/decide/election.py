"""When a member may lead, and how the unit of the primary finds it. Only Patroni elects."""

from dataclasses import dataclass
from enum import Enum, auto

from decide import Document

# A timeline, and the end of the WAL on it.
Position = tuple[int, int]
NO_DATABASE = (0, 0)
EMPTY = "this member has no database yet"
OUTDATED = "this member lacks commits from before the upgrade; start the others"


def position(status: Document) -> Position | None:
    """Returns the position in a member's status, or None if it is unknown."""
    if status.get("role") == "uninitialized":
        return NO_DATABASE
    wal = status.get("xlog", {})
    end = wal.get("location") or wal.get("replayed_location")
    return (status["timeline"], end) if end and status.get("timeline") else None


class Keys(Enum):
    """What Patroni has in the store."""

    NONE = auto()
    WITHOUT_LEADER = auto()
    WITH_LEADER = auto()


def needs_other_machines(own: Position | None, keys: Keys) -> bool:
    """Whether `reason_to_wait` depends on the other machines with data."""
    return own is not None and (
        keys is Keys.NONE or (keys, own) == (Keys.WITHOUT_LEADER, NO_DATABASE)
    )


def lacks_commits(own: Position | None, end: list[int]) -> bool:
    """After a reverted upgrade, Patroni does not know who had followed the old database to its `end`."""
    return own is not None and own != NO_DATABASE and list(own) < end


def reason_to_wait(
    own: Position | None, keys: Keys, others: dict[str, Position | None], way_to_begin: str
) -> str | None:
    """Returns why a member that has just started must not lead, or None.

    Without keys, Patroni elects the first member that starts. An empty member would create a new
    database, and an outdated one would make the others rewind. `others` has the machines with data.
    """
    if own is None:
        return "PostgreSQL is not running yet"
    if keys is not Keys.NONE and own != NO_DATABASE:
        # Patroni knows which members have all commits.
        return None
    if keys is Keys.WITHOUT_LEADER and not others:
        return f"no machine has data; to begin empty: {way_to_begin}"
    if keys is not Keys.NONE:
        return EMPTY
    for machine, other in sorted(others.items()):
        if other is None:
            return f"machine {machine:.8} may have newer data; start its member"
        if other > own:
            return f"machine {machine:.8} has newer data"
    return None


class Step(Enum):
    """What the unit of the primary does on a machine that does not have the primary."""

    AWAIT_ELECTION = auto()
    FOLLOW = auto()
    AWAIT_SYNC = auto()
    SWITCH_OVER = auto()


@dataclass
class Leader:
    """The member that has Patroni's lock, on another machine."""

    answers: bool
    # The cluster has lost its machine, moves the unit away from it, or refuses to move the unit there.
    must_leave: bool


def approach(leader: Leader | None, is_synchronous: bool) -> Step:
    """A request that names a candidate for a dead leader would overrule the standby with the most WAL."""
    if leader is None or not leader.answers:
        return Step.AWAIT_ELECTION
    if not leader.must_leave:
        return Step.FOLLOW
    return Step.SWITCH_OVER if is_synchronous else Step.AWAIT_SYNC
