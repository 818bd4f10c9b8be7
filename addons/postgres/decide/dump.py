"""Sorts the entries of a dump by who loads them, and by whether the import can do without them."""

import re
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import groupby

from decide import Failure

REFRESH = "MATERIALIZED VIEW DATA "
# A hosted provider adds most of these for its own roles and services. They hold no rows of the application.
OPTIONAL = (
    *("ACL ", "DEFAULT ACL ", "COMMENT ", "SECURITY LABEL ", "POLICY ", "EVENT TRIGGER "),
    *("PUBLICATION ", "SUBSCRIPTION ", "FOREIGN DATA WRAPPER ", "SERVER ", "USER MAPPING "),
    *("FOREIGN TABLE ", REFRESH),
)
# These evaluate no expression as the session's user, and may need more rights than their owner has.
WITHOUT_CODE = (
    *("SCHEMA ", "EXTENSION ", "ACL ", "DEFAULT ACL ", "COMMENT ", "SECURITY LABEL "),
    *("FK CONSTRAINT ", "PUBLICATION ", "SUBSCRIPTION ", "SERVER ", "USER MAPPING "),
)
# A new database has these already.
PRESENT = ("SCHEMA - public ", "COMMENT - EXTENSION ", "COMMENT - SCHEMA public ")
LOCALE_OPTIONS = (
    *("ENCODING", "LOCALE", "LC_COLLATE", "LC_CTYPE"),
    *("LOCALE_PROVIDER", "ICU_LOCALE", "ICU_RULES", "BUILTIN_LOCALE"),
)
SYSTEM_LOCALES = ("LOCALE", "LC_COLLATE", "LC_CTYPE")
WITHOUT_ICU = ("SQL_ASCII", "EUC_JIS_2004", "LATIN10", "MULE_INTERNAL", "WIN874")
MAX_EXAMPLES = 10


def entries(listing: str) -> list[str]:
    """Returns the lines of "pg_restore --list" that are entries."""
    return [line for line in listing.split("\n") if line[:1].isdigit()]


def title(entry: str) -> str:
    """Returns the kind, the schema, the name and the owner, as in "TABLE public people app"."""
    return entry.split(" ", 3)[3]


@dataclass
class Parts:
    """The entries of an import, in the order in which the parts are loaded."""

    schemas: list[str] = field(default_factory=list)
    extensions: list[str] = field(default_factory=list)
    # The rows of tables that an extension creates.
    extension_data: list[str] = field(default_factory=list)
    required: list[str] = field(default_factory=list)
    optional: list[str] = field(default_factory=list)
    unwanted: list[str] = field(default_factory=list)


def sort(listed: list[str], unwanted: list[str]) -> Parts:
    parts, titles = Parts(), set(map(title, listed))
    has_extensions = any(it.startswith("EXTENSION ") for it in titles)
    wanted, parts.unwanted = without(listed, unwanted)
    for entry in wanted:
        text = title(entry)
        definition = re.sub(r"^(TABLE) DATA |^(SEQUENCE) SET ", r"\1\2 ", text)
        if text.startswith(PRESENT):
            continue
        if text.startswith("SCHEMA "):
            parts.schemas.append(entry)
        elif text.startswith("EXTENSION "):
            parts.extensions.append(entry)
        elif text.startswith(OPTIONAL):
            parts.optional.append(entry)
        elif has_extensions and definition not in titles:
            parts.extension_data.append(entry)
        else:
            parts.required.append(entry)
    return parts


def without(listed: list[str], texts: list[str]) -> tuple[list[str], list[str]]:
    """Returns the entries that have none of the texts, and the others."""
    unwanted = [entry for entry in listed if any(text in title(entry) for text in texts)]
    return [entry for entry in listed if entry not in unwanted], unwanted


class Loader(Enum):
    """Who loads an entry when a database is restored with its owners."""

    SUPERUSER = auto()
    APPLICATION = auto()
    # May write to the tables of all owners.
    WRITER = auto()


def steps(
    listed: list[str], application: str, extensions: list[str]
) -> list[tuple[Loader, list[str]]]:
    """Returns the entries of a restore in order. The code of an application never runs as the superuser.

    A dump does not say which `extensions` are the application's.
    The application may need its rights in a schema, but other rights could keep the rows out.
    """

    def loader(entry: str) -> Loader:
        text = title(entry)
        if text.startswith("TABLE DATA "):
            return Loader.WRITER
        if text.startswith("EXTENSION ") and text.split()[2] in extensions:
            return Loader.APPLICATION
        is_own = text.endswith(f" {application}") and not text.startswith(WITHOUT_CODE)
        return Loader.APPLICATION if is_own else Loader.SUPERUSER

    def is_late(entry: str) -> bool:
        text = title(entry)
        return text.startswith(("ACL ", "DEFAULT ACL ")) and not text.startswith("ACL - SCHEMA ")

    return [(who, list(run)) for who, run in groupby(sorted(listed, key=is_late), loader)]


def owners(listed: list[str]) -> set[str]:
    kinds = ("SCHEMA ", "TABLE ", "VIEW ", "FUNCTION ", "SEQUENCE ", "TYPE ")
    return {title(it).split(" ")[-1] for it in listed if title(it).startswith(kinds)} - {""}


def passing_rights(former: set[str], owner: str) -> str:
    """Returns a program for sed that gives the rights and policies of former owners to the new one."""
    names = "\\|".join(sorted(name for name in former if re.fullmatch(r"[\w-]+", name)))
    if not names or not re.fullmatch(r"[\w-]+", owner):
        return ""
    statements = r"/^\(GRANT\|REVOKE\|ALTER DEFAULT PRIVILEGES\|CREATE POLICY\) /"
    role = rf'\( TO\| FROM\| ROLE\|,\) "\?\({names}\)"\?\([ ;,]\)'
    return rf'{statements}s/{role}/\1 "{owner}"\3/g'


def creation(script: str) -> tuple[str, dict[str, str]]:
    """Returns the quoted name and the locale of the database that "pg_restore --create" makes."""
    found = re.search(r'^CREATE DATABASE ((?:"[^"]*")+|\S+) WITH (.*);$', script, re.MULTILINE)
    if not found:
        raise Failure("the dump does not describe its database")
    pairs = re.findall(r"(\w+) = (?:'((?:[^']|'')*)'|(\w+))", found[2])
    options = {name: word or text.replace("''", "'") for name, text, word in pairs}
    return found[1], {
        name: value for name, value in options.items() if name in LOCALE_OPTIONS and value != "libc"
    }


def properties(script: str, name: str, new_name: str) -> str:
    """Returns the statements with the settings and the rights of the database, for another name."""
    start = r"(?:ALTER|ALTER ROLE .* IN|COMMENT ON|(?:GRANT|REVOKE) .* ON) DATABASE"
    found = re.findall(rf"^({start}) {re.escape(name)} (.*;)$", script, re.MULTILINE)
    encoding = "".join(re.findall(r"^SET client_encoding = .*\n", script, re.MULTILINE)[:1])
    return encoding + "".join(f"{verb} {new_name} {rest}\n" for verb, rest in found)


def without_system_locale(options: dict[str, str]) -> dict[str, str]:
    """Returns the closest locale that needs no files on the machines: ICU's for the same language."""
    language = (options.get("LC_COLLATE") or options["LOCALE"]).split(".")[0].replace("_", "-")
    rest = {name: value for name, value in options.items() if name not in SYSTEM_LOCALES}
    plain = {"LOCALE": "C.UTF-8" if options.get("ENCODING") == "UTF8" else "C"}
    if language in ("C", "POSIX") or options.get("ENCODING") in WITHOUT_ICU:
        return rest | plain
    return {"LOCALE_PROVIDER": "icu", "ICU_LOCALE": language} | rest | plain


def omissions(messages: str) -> list[str]:
    """Turns what "psql --echo-errors" has printed into a report, with the statements of each cause."""
    causes: dict[str, list[str]] = {}
    for kind, text in re.findall(
        r"\b(ERROR|WARNING(?=:  no.* privileges)|STATEMENT):  (.*)", messages
    ):
        if kind != "STATEMENT":
            statements = causes.setdefault(text, [])
        elif causes:
            # A subscription has a password.
            statements.append(text.split(" CONNECTION '")[0][:100])
    lines = []
    for cause, statements in causes.items():
        lines += [f"Left out, because {cause}", *(f"  {it}" for it in statements[:MAX_EXAMPLES])]
        if len(statements) > MAX_EXAMPLES:
            lines.append(f"  and {len(statements) - MAX_EXAMPLES} more")
    return lines
