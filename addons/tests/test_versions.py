import subprocess
import unittest
from collections.abc import Callable
from functools import partial
from pathlib import Path

from decide import Failure
from decide.versions import Database, Declared, renames, to_run, to_upgrade

OLD, NEW, FOREIGN = Database("1", 15), Database("2", 17), Database("9", 15)
NONE, ASSUMED = Declared(None), Declared(17, is_assumed=True)


def outcome(function: Callable[[], object]) -> str:
    try:
        return str(function())
    except Failure as error:
        return str(error)


def single_server(existing: int | None, declared: Declared, installed: list[int]) -> str:
    """Returns the last line of choose_version in versions.sh."""
    script = Path(__file__).parent / "../postgres/versions.sh"
    values = existing, declared.version, declared.is_assumed, "\n".join(map(str, installed))
    line = ["bash", "-euc", 'source "$0"; choose_version "$@" 2>&1', str(script)]
    line += [str(value or "") for value in values]
    return subprocess.run(line, capture_output=True, text=True, check=False).stdout.splitlines()[-1]


class Versions(unittest.TestCase):
    def test_the_version_that_runs(self) -> None:
        for existing, declared, installed, expected in [
            (None, NONE, [15, 17], "17"),
            (None, NONE, [], "install the package postgresql"),
            (None, Declared(15), [15, 17], "15"),
            (None, Declared(15), [17], "install the package postgresql-15"),
            (15, NONE, [15, 17], "15"),
            (15, NONE, [17], "install the package postgresql-15"),
            (17, Declared(15), [15, 17], "17"),
            (17, ASSUMED, [15, 17], "17"),
            (18, ASSUMED, [17, 18], "18"),
            (
                15,
                ASSUMED,
                [15, 17],
                "the data is from PostgreSQL 15; write 15 into the file postgres-version",
            ),
        ]:
            with self.subTest(existing=existing, declared=declared, installed=installed):
                self.assertEqual(outcome(partial(to_run, existing, declared, installed)), expected)
                self.assertEqual(single_server(existing, declared, installed), expected)

    def test_a_single_server_upgrades_at_its_start_and_a_member_does_not(self) -> None:
        self.assertEqual(single_server(15, Declared(17), [15, 17]), "17")
        self.assertEqual(single_server(15, Declared(17), [17]), "install the package postgresql-15")
        self.assertEqual(to_run(15, Declared(17), [15, 17]), 15)

    def test_only_a_declaration_upgrades(self) -> None:
        for running, declared, state, expected in [
            (15, NONE, {}, "None"),
            (15, ASSUMED, {}, "None"),
            (15, Declared(15), {"reverted": 17}, "None"),
            (15, Declared(17), {}, "17"),
            (15, Declared(17), {"reverted": 17}, "the upgrade was reverted"),
            (17, Declared(15), {}, "revert-upgrade"),
        ]:
            with self.subTest(running=running, declared=declared, state=state):
                self.assertIn(expected, outcome(partial(to_upgrade, running, declared, state)))

    def test_only_a_database_that_an_upgrade_has_replaced_is_set_aside(self) -> None:
        aside, back = ("data", "data-15-1"), ("data-15-1", "data")
        for present, database, valid, expected in [
            ({"data": OLD}, None, "1", []),
            ({"data": OLD}, None, "2", []),
            # the upgrade is not recorded, or Patroni's key is not yet written
            ({"data": OLD, "data-17-2": NEW}, "1", "1", []),
            ({"data": OLD, "data-17-2": NEW}, "2", "1", []),
            ({"data": OLD, "data-17-2": NEW}, "2", "2", [aside, ("data-17-2", "data")]),
            ({"data": OLD}, "2", "2", [aside]),
            # a power cut between the two renames
            ({"data-15-1": OLD, "data-17-2": NEW}, "2", "2", [("data-17-2", "data")]),
            ({"data": NEW, "data-15-1": OLD}, "2", "2", []),
            ({"data": NEW, "data-15-1": OLD}, "1", "1", [("data", "data-17-2"), back]),
            ({"data": FOREIGN}, "2", "2", []),
            ({"data": OLD}, "2", None, []),
        ]:
            state = {"database": database, "versions": {"1": 15, "2": 17}} if database else {}
            with self.subTest(present=present, database=database, valid=valid):
                self.assertEqual(renames(present, state, valid), expected)
