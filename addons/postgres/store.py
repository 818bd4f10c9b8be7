"""Patroni's keys in the store, read with Patroni's own client. It works while no member runs."""

import json
import os
import sys
from collections.abc import Callable

from decide import Document, Failure
from decide.configuration import OWN, merged
from member import CONFIGURATION


def avoid_pyopenssl() -> None:
    """python-etcd prefers python3-openssl. That fails without python3-idna, and with it, Patroni
    before 4.0.7 cannot end a watch."""
    sys.modules["OpenSSL"] = None  # type: ignore[assignment]


class Store:
    def __init__(self) -> None:
        avoid_pyopenssl()
        from patroni.config import Config
        from patroni.dcs import get_dcs

        # Patroni removes its variables when it has read them.
        environment = os.environ.copy()
        settings = Config(str(CONFIGURATION), validator=None).copy()
        os.environ.update(environment)
        self.client = get_dcs(settings | {"patronictl": True})

    def read(self) -> tuple[str | None, Document, object]:
        """Returns the identifier of the valid database, the configuration, and its revision."""
        from patroni.exceptions import DCSError

        try:
            cluster = self.client.get_cluster()
        except DCSError as error:
            raise Failure(f"cannot read the store: {error}") from error
        if not cluster.config:
            return cluster.initialize, {}, None
        return cluster.initialize, cluster.config.data, cluster.config[0]

    def edit(self, change: Callable[[Document], Document]) -> None:
        """Changes the configuration, if there is one. `change` sees each concurrent change."""
        for _ in range(5):
            _, old, revision = self.read()
            new = change(old) if old else old
            if new == old or self.client.set_config_value(json.dumps(new), revision):
                return
        raise Failure("cannot write Patroni's configuration to the store")

    def end_pause(self, member: str) -> None:
        """Ends the pause for an upgrade on a member. If the upgrade is not recorded, it is given up."""

        def resume(configuration: Document) -> Document:
            state = configuration.get(OWN, {})
            if state.get("upgrading") != member:
                return configuration
            if not self.client.initialize(create_new=False, sysid=state["database"]):
                raise Failure("cannot name the valid database in the store")
            return merged(configuration, {"pause": None, OWN: {"upgrading": None}})

        self.edit(resume)
