import unittest

from decide import Document
from decide.health import Member, archive_delay, problem


def cluster(text: str) -> Document:
    """Reads members such as "a leader running, b replica stopped"."""
    members = (it.split(maxsplit=2) for it in text.split(", ") if it)
    return {"members": [dict(zip(("name", "role", "state"), it, strict=True)) for it in members]}


class Health(unittest.TestCase):
    def test_data_is_deleted_only_if_a_standby_is_stuck_beside_a_synchronous_one(self) -> None:
        leader, other = "a leader running", "c sync_standby streaming"
        for members, unchanged, expected in [
            ("", 0, "has not reached the cluster's store"),
            (f"{leader}, b replica creating replica, {other}", 999, "copying the database"),
            (f"{leader}, b replica stopped, {other}", 999, "as for pg_rewind"),
            (f"{leader}, b replica start failed, {other}", 999, "does not start; see JOURNAL"),
            (f"{leader}, b replica running, {other}", 5, "catching up"),
            (f"{leader}, b replica running", 999, "no other standby is in sync"),
            (f"{leader}, b replica running, {other}", 999, "EXEC patronictl reinit --force pg b"),
            (f"b replica running, {other}", 999, "waiting for Patroni to elect"),
            ("b replica running", 999, "give up its latest commits: EXEC take-over"),
        ]:
            with self.subTest(members):
                own = Member("b", "EXEC", "JOURNAL", 1 << 30, unchanged)
                self.assertIn(expected, problem(own, cluster(members)))

    def test_causes_that_come_first(self) -> None:
        alone = cluster("b replica running")
        self.assertEqual(problem(Member("b", "", "", 0, 0), alone), "its disk is full")
        waiting = Member("b", "", "", 1 << 30, 0, "c has newer data")
        self.assertEqual(problem(waiting, alone), "no primary: c has newer data")
        self.assertIn("paused", problem(waiting, alone | {"pause": True}))

    def test_another_version_of_pgbackrest_is_named(self) -> None:
        members = cluster("a leader running")
        self.assertIn("for 130 s", archive_delay(130, "2.45", members, ""))
        members["members"][0]["tags"] = {"pgbackrest": "2.55"}
        self.assertIn("2.45 here, and 2.55 on a", archive_delay(130, "2.45", members, ""))
        self.assertIn("for 130 s", archive_delay(130, "2.55", members, ""))
