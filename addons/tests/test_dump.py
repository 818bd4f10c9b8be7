import subprocess
import unittest

from decide import dump

HOSTED = """;
; Selected TOC Entries:
5; 2615 2200 SCHEMA - public u1
6; 2615 16400 SCHEMA - heroku_ext admin
2; 3079 16401 EXTENSION - postgis
90; 0 0 COMMENT - EXTENSION postgis
20; 1259 16410 TABLE public people u1
91; 0 0 ACL public TABLE people u1
21; 1259 16411 SEQUENCE public people_id_seq u1
30; 0 16410 TABLE DATA public people u1
31; 0 16420 TABLE DATA public spatial_ref_sys admin
32; 0 0 SEQUENCE SET public people_id_seq u1
40; 2606 16430 CONSTRAINT public people people_pkey u1
41; 0 16410 ROW SECURITY public people u1
42; 3256 16431 POLICY public people own u1
43; 3466 16440 EVENT TRIGGER - note admin
"""
CREATION = """CREATE DATABASE "my shop" WITH TEMPLATE = template0 ENCODING = 'UTF8' \
LOCALE_PROVIDER = libc LOCALE = 'de_DE.UTF-8' TABLESPACE = fast;
ALTER DATABASE "my shop" SET "TimeZone" TO 'UTC';
ALTER ROLE u1 IN DATABASE "my shop" SET work_mem TO '8MB';
\\connect "my shop"
GRANT CONNECT ON DATABASE "my shop" TO reader;
"""


def numbers(entries: list[str]) -> list[int]:
    return [int(entry.split(";")[0]) for entry in entries]


class Dump(unittest.TestCase):
    def test_the_parts_of_an_import(self) -> None:
        parts = dump.sort(dump.entries(HOSTED), ["heroku_ext"])
        self.assertEqual(
            {name: numbers(entries) for name, entries in vars(parts).items()},
            {
                "schemas": [],
                "extensions": [2],
                "extension_data": [31],
                "required": [20, 21, 30, 32, 40, 41],
                "optional": [91, 42, 43],
                "unwanted": [6],
            },
        )
        self.assertEqual(dump.owners(dump.entries(HOSTED)), {"u1", "admin"})

    def test_rows_without_their_table_are_required_in_a_dump_without_extensions(self) -> None:
        rows = ["30; 0 16410 TABLE DATA public people u1"]
        self.assertEqual(dump.sort(rows, []).required, rows)

    def test_the_superuser_restores_no_object_of_the_application(self) -> None:
        steps = dump.steps(dump.entries(HOSTED), "u1", ["citext"])
        self.assertEqual(
            [(who.name[0], numbers(part)) for who, part in steps],
            [
                *[("S", [5, 6, 2, 90]), ("A", [20, 21]), ("W", [30, 31])],
                *[("A", [32, 40, 41, 42]), ("S", [43, 91])],
            ],
        )

    def test_rights_pass_to_the_new_owner(self) -> None:
        program = dump.passing_rights({"u1", "my-role"}, "app")
        for line in [
            "CREATE POLICY p ON public.u1 TO reader, OLD USING (true);",
            "ALTER DEFAULT PRIVILEGES FOR ROLE OLD GRANT SELECT ON TABLES TO u12;",
            "REVOKE ALL ON TABLE public.log FROM OLD;",
            "COMMENT ON TABLE public.log IS 'from u1, u1 ';",
        ]:
            for old in ["u1", '"my-role"']:
                result = subprocess.check_output(
                    ["sed", program], input=line.replace("OLD", old), text=True
                )
                self.assertEqual(result, line.replace("OLD", '"app"'))

    def test_the_locale_and_the_properties_of_the_database(self) -> None:
        name, locale = dump.creation(CREATION)
        self.assertEqual(locale, {"ENCODING": "UTF8", "LOCALE": "de_DE.UTF-8"})
        self.assertEqual(
            dump.properties(CREATION, name, "new").splitlines(),
            [
                "ALTER DATABASE new SET \"TimeZone\" TO 'UTC';",
                "ALTER ROLE u1 IN DATABASE new SET work_mem TO '8MB';",
                "GRANT CONNECT ON DATABASE new TO reader;",
            ],
        )

    def test_the_closest_locale(self) -> None:
        utf8, icu = {"ENCODING": "UTF8"}, {"LOCALE_PROVIDER": "icu", "LOCALE": "C.UTF-8"}
        for options, expected in [
            ({"LOCALE": "de_DE.UTF-8"}, icu | {"ICU_LOCALE": "de-DE"}),
            ({"LC_COLLATE": "C", "LC_CTYPE": "en_US.UTF-8"}, {"LOCALE": "C.UTF-8"}),
            (icu | {"LOCALE": "en_US.utf8", "ICU_LOCALE": "sv"}, icu | {"ICU_LOCALE": "sv"}),
        ]:
            with self.subTest(options):
                self.assertEqual(dump.without_system_locale(utf8 | options), utf8 | expected)

    def test_omissions_are_grouped_and_have_no_password(self) -> None:
        grant = 'ERROR:  role "anon" does not exist\nSTATEMENT:  GRANT ALL ON t TO anon;\n'
        other = (
            "ERROR:  denied\nHINT:  no\nSTATEMENT:  CREATE SUBSCRIPTION s CONNECTION 'password=x'"
        )
        lines = dump.omissions(grant * 12 + other)
        self.assertEqual(lines[0], 'Left out, because role "anon" does not exist')
        self.assertEqual(
            lines[-3:], ["  and 2 more", "Left out, because denied", "  CREATE SUBSCRIPTION s"]
        )
