import unittest

from decide import Document
from decide.configuration import FIRST_DECLARED, OWN, combine, merged, with_declared


def parameters(**values: object) -> Document:
    return {"postgresql": {"parameters": values}}


def visible(configuration: Document) -> Document:
    return merged(configuration, {OWN: None})


class Configuration(unittest.TestCase):
    def test_a_setting_is_added_changed_and_removed(self) -> None:
        stored = with_declared(parameters(), parameters())
        for declared in [
            parameters(max_connections=200),
            parameters(max_connections=50),
            parameters(),
        ]:
            stored = with_declared(stored, declared)
            self.assertEqual(visible(stored), declared)

    def test_an_edit_by_hand_lasts_until_the_same_setting_is_declared_anew(self) -> None:
        declared = FIRST_DECLARED
        edited = with_declared(declared, declared) | {"ttl": 60, "pause": True}
        self.assertEqual(with_declared(edited, declared), edited)
        stored = with_declared(edited, declared | {"loop_wait": 3})
        self.assertEqual(visible(stored), declared | {"ttl": 60, "loop_wait": 3, "pause": True})
        self.assertEqual(with_declared(stored, declared | {"ttl": 30})["ttl"], 30)

    def test_a_database_of_1_6_gets_the_corrections_and_keeps_its_edits(self) -> None:
        correction = parameters(wal_keep_size="128MB") | {"primary_start_timeout": 0}
        edited = merged(FIRST_DECLARED, {"postgresql": {"use_pg_rewind": False}})
        stored = with_declared(edited, merged(FIRST_DECLARED, correction))
        self.assertEqual(visible(stored), merged(edited, correction))

    def test_shared_parameters_move_to_the_store(self) -> None:
        defaults = parameters(ssl="on") | {"bootstrap": {"dcs": {"ttl": 20}}}
        own = parameters(max_connections=200, work_mem="8MB") | {"bootstrap": None}
        expected = parameters(ssl="on", work_mem="8MB")
        expected["bootstrap"] = {"dcs": {"ttl": 20} | parameters(max_connections=200)}
        self.assertEqual(combine(defaults, own, ["max_connections"]), expected)
