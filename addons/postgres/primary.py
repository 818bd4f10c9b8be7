#!/usr/bin/python3 -B
"""Brings this unit and the primary together, and runs for as long as they are.

If the cluster moves the unit away from a primary that works, Patroni is asked to switch over. It does
so only to a synchronous standby. In all other cases Patroni chooses, and the unit follows.
"""

import functools
import json
import os
import subprocess
import time

from decide.election import Leader, Step, approach
from member import NAME, PRIMARY, UNIT, addresses, ask, members, notify_ready
from postgres import HERE, main, run, say


def is_primary() -> bool:
    status, text = ask("/primary")
    return status == 200 and json.loads(text)["role"] in ("master", "primary")


def copies_elsewhere() -> set[str]:
    """Returns the addresses of this unit on other machines. It has one during a move."""
    return addresses(f"any.{PRIMARY}") - addresses(f"{NAME}.member")


@functools.cache
def follow(machine: str) -> bool:
    """Moves this unit. The cluster refuses a machine that is drained."""
    for pause in [1, 2, 4, 0]:
        move = subprocess.run(["fleetctl", "move", "--no-block", PRIMARY, machine], check=False)
        if move.returncode == 0:
            return True
        time.sleep(pause)
    return False


def take_step(origin: set[str], refused: set[str]) -> str:
    """Returns what has happened, or what is in the way. The unit has come from `origin`."""
    known = members()
    name = next((it for it in known if known[it]["role"] == "leader"), NAME)
    leader, host = None, known.get(name, {}).get("host", "")
    if name != NAME:
        place = addresses(f"{name}.member")
        must_leave = not place or bool(place & origin) or name in refused
        leader = Leader(ask("/primary", host=host, timeout=2)[0] == 200, must_leave)
    match approach(leader, known.get(NAME, {}).get("role") == "sync_standby"):
        case Step.AWAIT_ELECTION:
            return f'Waiting for Patroni to promote a member; see "fleetctl why {UNIT}"'
        case Step.FOLLOW:
            if not follow(name):
                refused.add(name)
            return f"Following the primary to {name}"
        case Step.AWAIT_SYNC:
            return f"Waiting for {NAME} to become a synchronous standby of {name}"
        case Step.SWITCH_OVER:
            # A leader whose fleetd hangs keeps its lock through another machine, but its watch
            # hangs too: for some time, it sees only the requests that it has received itself.
            return ask("/switchover", {"leader": name, "candidate": NAME}, host, timeout=30)[1]


def stay_with_primary() -> None:
    origin, refused, reported = copies_elsewhere(), set[str](), None
    while not is_primary():
        progress = take_step(origin, refused)
        if progress != reported:
            say(progress)
            reported = progress
        time.sleep(0.5)
    if "DATABASE_URL" in os.environ:
        while not addresses(PRIMARY) & addresses(f"{NAME}.member"):
            time.sleep(0.2)
        run(HERE / "prepare-application")
    notify_ready()
    # During a move, the cluster stops this copy.
    while is_primary() or copies_elsewhere():
        time.sleep(0.5)
    say("PostgreSQL on this machine is no longer the primary, or Patroni does not answer")


main(stay_with_primary)
