"""Which base backup a restore begins with, and whether the archive has all WAL after it."""

import re
from datetime import datetime

from decide import Document, Failure

SEGMENT = re.compile(r"[0-9A-F]{24}")


def parse_time(text: str, now: float) -> datetime:
    try:
        until = datetime.fromisoformat(text)
    except ValueError:
        until = None
    # A colon would split the unit's PATH.
    if not until or not until.tzinfo or ":" in text:
        raise Failure(f'{text} is no time in UTC such as 2027-01-31T140500Z, and not "previous"')
    if until.timestamp() > now:
        raise Failure(f"{text} is in the future; give the time in UTC")
    return until


def before(backups: list[Document], until: datetime, abandoned: dict[str, float]) -> Document:
    """Returns the last backup that was complete at a time. `backups` has the latest last.

    `abandoned` has the identifiers of the databases whose upgrade was reverted, with the times.
    """
    gone = tuple(f"-{name}" for name, time in abandoned.items() if time < until.timestamp())
    backups = [it for it in backups if not it["stanza"].endswith(gone)]
    earlier = [it for it in backups if it["timestamp"]["stop"] + 1 <= until.timestamp()]
    if not earlier:
        raise Failure("no base backup is older than that time")
    return earlier[-1]


def named(backups: list[Document], stanza: str) -> Document:
    found = [backup for backup in backups if backup["stanza"] == stanza]
    if not found:
        raise Failure(f"the archive has no database {stanza}")
    return found[-1]


def previous(backups: list[Document], present: str) -> Document:
    """Returns the last backup of the lost database."""
    earlier = [backup for backup in backups if backup["stanza"] != present]
    if not earlier:
        raise Failure("the archive has no earlier database")
    # After a second attempt at a new cluster, the latest is the empty database of the first.
    if len({backup["stanza"] for backup in earlier}) > 1:
        raise Failure('the archive has several earlier databases; name one for "previous"')
    return earlier[-1]


def number(segment: str, size: int) -> int:
    """Returns the place of a WAL segment, whatever its timeline."""
    return ((int(segment[8:16], 16) << 32) // size) + int(segment[16:24], 16)


def needed(first: str, last: str, history: str, size: int) -> list[str]:
    """Returns the segments that a recovery reads. `history` is the file of the last one's timeline."""
    ends = [
        (int(timeline), ((int(high, 16) << 32) + int(low, 16)) // size)
        for timeline, high, low in re.findall(r"^(\d+)\t(\w+)/(\w+)", history, re.MULTILINE)
    ]
    segments = []
    for place in range(number(first, size), number(last, size) + 1):
        # The segment in which a timeline ends is read from the next timeline.
        timeline = next((it for it, end in ends if place < end), int(last[:8], 16))
        high, low = divmod(place, (1 << 32) // size)
        segments.append(f"{timeline:08X}{high:08X}{low:08X}")
    return segments


def damaged(report: str) -> set[str]:
    """Returns the WAL segments and the backups that "pgbackrest verify" has found damaged."""
    found = set()
    for line in report.splitlines():
        if re.search(r"invalid (checksum|size|result)|file missing", line):
            found.update(re.findall(r"\b([0-9A-F]{24})-|\b(\d{8}-\d{6}F)/", line))
    return {segment or backup for segment, backup in found}
