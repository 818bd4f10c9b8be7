"""Brings the declared settings into the configuration that Patroni keeps in the store.

Patroni reads the section "bootstrap" only once. So the store also has the settings that were
declared last, and only what differs from them is written. A "patronictl edit-config" therefore
lasts until the same setting changes in patroni.yml.
"""

import json
from collections.abc import Container
from copy import deepcopy

from decide import Document

# The part of the configuration that only these programs read.
OWN = "flotilla"
# What the example of 1.6.0 has declared.
FIRST_DECLARED = {
    "ttl": 20,
    "loop_wait": 2,
    "retry_timeout": 8,
    "synchronous_mode": True,
    "synchronous_mode_strict": True,
    "synchronous_node_count": 2,
    "failsafe_mode": False,
    "postgresql": {"use_pg_rewind": True, "parameters": {"wal_keep_size": "10GB"}},
}


def merged(base: Document, changes: Document) -> Document:
    """Returns `base` with the changes. As in Patroni, None removes a setting."""
    result = deepcopy(base)
    for name, value in changes.items():
        if isinstance(value, dict):
            result[name] = merged(result[name] if isinstance(result.get(name), dict) else {}, value)
        elif value is None:
            result.pop(name, None)
        else:
            result[name] = value
    return result


def difference(old: Document, new: Document) -> Document:
    """Returns the changes that lead from `old` to `new`."""
    changes: Document = {}
    for name in old.keys() | new.keys():
        before, after = old.get(name), new.get(name)
        if before == after:
            continue
        is_section = isinstance(before, dict) and isinstance(after, dict | None)
        changes[name] = difference(old[name], after or {}) if is_section else after
    return changes


def with_declared(stored: Document, declared: Document) -> Document:
    """Returns the configuration that the store is to have."""
    text = stored.get(OWN, {}).get("declared")
    changes = difference(json.loads(text) if text else FIRST_DECLARED, declared)
    return merged(stored, changes | {OWN: {"declared": json.dumps(declared, sort_keys=True)}})


def combine(defaults: Document, own: Document, shared: Container[str]) -> Document:
    """Returns the settings of a member. Patroni takes the `shared` parameters only from the store."""
    settings = merged(defaults, without_empty_sections(own))
    local = settings["postgresql"]["parameters"]
    moved = {name: local.pop(name) for name in list(local) if name in shared}
    return merged(settings, {"bootstrap": {"dcs": {"postgresql": {"parameters": moved}}}})


def without_empty_sections(settings: Document) -> Document:
    """In YAML, a section with only comments is None. It must not remove the defaults."""
    return {
        name: without_empty_sections(value) if isinstance(value, dict) else value
        for name, value in settings.items()
        if value is not None
    }
