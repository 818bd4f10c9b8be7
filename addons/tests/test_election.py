import unittest

from decide import Document
from decide.election import (
    EMPTY,
    NO_DATABASE,
    Keys,
    Leader,
    Position,
    Step,
    approach,
    lacks_commits,
    needs_other_machines,
    position,
    reason_to_wait,
)

OLD, NEW = (1, 900), (2, 100)


class Election(unittest.TestCase):
    def test_positions(self) -> None:
        cases: list[tuple[Document, Position | None]] = [
            ({}, None),
            ({"role": "uninitialized"}, NO_DATABASE),
            ({"role": "replica", "state": "starting"}, None),
            ({"timeline": 2, "xlog": {"location": 100}}, NEW),
            ({"timeline": 1, "xlog": {"received_location": 950, "replayed_location": 900}}, OLD),
        ]
        for status, expected in cases:
            with self.subTest(status):
                self.assertEqual(position(status), expected)

    def test_when_a_member_may_lead(self) -> None:
        cases: list[tuple[Position | None, Keys, dict[str, Position | None], str | None]] = [
            (None, Keys.WITH_LEADER, {}, "PostgreSQL is not running yet"),
            (OLD, Keys.WITH_LEADER, {}, None),
            (OLD, Keys.WITHOUT_LEADER, {}, None),
            (NO_DATABASE, Keys.WITH_LEADER, {}, EMPTY),
            (NO_DATABASE, Keys.WITHOUT_LEADER, {"b": None}, EMPTY),
            (NO_DATABASE, Keys.WITHOUT_LEADER, {}, "no machine has data; to begin empty: remove"),
            (NO_DATABASE, Keys.NONE, {}, None),
            (NO_DATABASE, Keys.NONE, {"b": OLD}, "machine b has newer data"),
            (OLD, Keys.NONE, {"b": NEW}, "machine b has newer data"),
            (NEW, Keys.NONE, {"b": OLD, "c": NEW}, None),
            (NEW, Keys.NONE, {"b": None}, "machine b may have newer data; start its member"),
        ]
        for own, keys, others, reason in cases:
            with self.subTest(own=own, keys=keys, others=others):
                self.assertEqual(reason_to_wait(own, keys, others, "remove"), reason)
                if not needs_other_machines(own, keys):
                    self.assertEqual(reason_to_wait(own, keys, {"z": None}, "remove"), reason)

    def test_who_may_lead_after_a_revert(self) -> None:
        cases = [(OLD, [], False), (OLD, [1, 900], False), (OLD, [1, 901], True)]
        for own, end, expected in [*cases, (OLD, [2, 50], True), (NEW, [1, 901], False)]:
            with self.subTest(own=own, end=end):
                self.assertEqual(lacks_commits(own, end), expected)

    def test_only_a_leader_that_answers_is_asked_to_switch_over(self) -> None:
        for leader, is_synchronous, step in [
            (None, True, Step.AWAIT_ELECTION),
            (Leader(answers=False, must_leave=True), True, Step.AWAIT_ELECTION),
            (Leader(answers=False, must_leave=False), True, Step.AWAIT_ELECTION),
            (Leader(answers=True, must_leave=False), True, Step.FOLLOW),
            (Leader(answers=True, must_leave=True), False, Step.AWAIT_SYNC),
            (Leader(answers=True, must_leave=True), True, Step.SWITCH_OVER),
        ]:
            with self.subTest(leader=leader, is_synchronous=is_synchronous):
                self.assertEqual(approach(leader, is_synchronous), step)
