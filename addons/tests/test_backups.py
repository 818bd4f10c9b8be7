import unittest
from datetime import UTC, datetime

from decide import Document, Failure, backups

SIZE = 2 << 20


def backup(stanza: str, stop: int) -> Document:
    return {"stanza": stanza, "timestamp": {"stop": stop}}


def segment(timeline: int, high: int, low: int) -> str:
    return f"{timeline:08X}{high:08X}{low:08X}"


class Backups(unittest.TestCase):
    def test_times(self) -> None:
        now = datetime(2027, 2, 1, tzinfo=UTC)
        self.assertEqual(backups.parse_time("2027-02-01T000000Z", now.timestamp()), now)
        for text in ["2027-02-01T000001Z", "2027-01-31T140500", "2027-01-31T14:05:00Z", "now"]:
            with self.subTest(text), self.assertRaises(Failure):
                backups.parse_time(text, now.timestamp())

    def test_the_backup_that_a_restore_begins_with(self) -> None:
        listed = first, second, third = [backup("pg-1", 10), backup("pg-1", 20), backup("pg-2", 30)]
        for time, expected in [(11, first), (20, first), (21, second), (99, third)]:
            self.assertEqual(
                backups.before(listed, datetime.fromtimestamp(time, UTC), {}), expected
            )
        for time, expected in [(35, third), (45, second)]:
            until = datetime.fromtimestamp(time, UTC)
            self.assertEqual(backups.before(listed, until, {"2": 40}), expected)
        self.assertEqual(backups.previous(listed, "pg-2"), second)
        self.assertEqual(backups.named(listed, "pg-1"), second)
        self.assertRaises(Failure, backups.before, listed, datetime.fromtimestamp(10, UTC), {})
        self.assertRaisesRegex(Failure, "several", backups.previous, listed, "pg-3")
        self.assertRaisesRegex(Failure, "no earlier", backups.previous, [third], "pg-2")
        self.assertRaises(Failure, backups.named, listed, "pg-3")

    def test_a_recovery_follows_the_history(self) -> None:
        # Timeline 1 ends within segment 5, timeline 2 was abandoned, and 3 ends at the start of 7.
        history = "1\t0/A00128\tno recovery target specified\n\n3\t0/E00000\tno recovery target\n"
        self.assertEqual(
            backups.needed(segment(1, 0, 4), segment(4, 0, 7), history, SIZE),
            [segment(1, 0, 4), segment(3, 0, 5), segment(3, 0, 6), segment(4, 0, 7)],
        )

    def test_the_names_of_segments_wrap_by_their_size(self) -> None:
        for size, last in [(SIZE, 0x7FF), (16 << 20, 0xFF)]:
            pair = [segment(1, 0, last), segment(1, 1, 0)]
            self.assertEqual(backups.needed(pair[0], pair[1], "", size), pair)

    def test_the_report_of_pgbackrest(self) -> None:
        wal = segment(1, 0, 9)
        report = f"""INFO: verify command begin 2.45
            INFO: invalid checksum '15-1/0000000100000000/{wal}-d6f4e3.zst'
            INFO: file missing '20270105-070101F/pg_data/base/1/112.zst'
            INFO: verify command end: completed successfully"""
        self.assertEqual(backups.damaged(report), {wal, "20270105-070101F"})
