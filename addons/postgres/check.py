#!/usr/bin/python3 -BS
"""Passes on the primary and its synchronous standbys. On other members, it prints the cause."""

import os
import sys
import time

from decide.election import position
from decide.health import Member, problem
from member import EXEC, JOURNAL, NAME, REASON, RUNTIME, STATE, TAG, UNIT, ask, get

PROGRESS = RUNTIME / "progress"


def seconds_without_progress() -> float:
    present = str(position(get("/patroni", timeout=2)))
    if not PROGRESS.exists() or PROGRESS.read_text() != present:
        PROGRESS.write_text(present)
    return time.time() - PROGRESS.stat().st_mtime


def reason_to_wait() -> str | None:
    if not TAG.exists():
        return None
    return REASON.read_text() if REASON.exists() else f"waiting for {UNIT}-watch.service"


def check() -> str | None:
    status, text = ask("/read-only-sync")
    if status == 200:
        PROGRESS.unlink(missing_ok=True)
        return reason_to_wait()
    if not status:
        return text
    disk = os.statvfs(STATE)
    free = disk.f_bavail * disk.f_frsize
    own = Member(NAME, EXEC, JOURNAL, free, seconds_without_progress(), reason_to_wait())
    return problem(own, get("/cluster"))


sys.exit(check())
