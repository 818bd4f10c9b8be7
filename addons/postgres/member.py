"""Access to Patroni, the cluster and systemd."""

import base64
import json
import os
import socket
import sys
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from decide import Document

if "MEMBERS" not in os.environ:
    sys.exit('this command is only for --postgres-ha; see the guide "Maintain PostgreSQL"')

NAME = socket.gethostname().split(".")[0]
MEMBERS, PRIMARY = os.environ["MEMBERS"], os.environ["PRIMARY"]
# What the cluster puts before the names of a namespace.
PREFIX = os.environ["FLEET_NAMESPACE"] + "--" if os.environ.get("FLEET_NAMESPACE") else ""
# The unit of the members, and its directories.
UNIT = PREFIX + MEMBERS
STATE, RUNTIME = Path("/var/lib", UNIT), Path("/run", UNIT)
DATA = STATE / "data"
# Patroni merges the YAML files of RUNTIME. While it has TAG, it does not lead; REASON says why.
CONFIGURATION, ADDRESS, TAG = (RUNTIME / f"{name}.yml" for name in ("patroni", "address", "tag"))
REASON = RUNTIME / "reason"
# start.py writes it last. A member of 1.6.0 has the other files too, but watches itself.
WATCHED = RUNTIME / "watched"
UPGRADE_LOCK = RUNTIME / "upgrade.lock"
EXEC = f"fleetctl exec --machine {NAME} {UNIT}"
JOURNAL = f'"fleetctl journal {UNIT}"'
PRIMARY_HOST = f"{PRIMARY}.fleet.internal"
LOGIN = base64.b64encode(f"patroni:{os.environ['PATRONI_RESTAPI_PASSWORD']}".encode()).decode()


def ask(
    path: str,
    body: Document | None = None,
    host: str = "localhost",
    timeout: float = 10,
    method: str = "POST",
) -> tuple[int | None, str]:
    """Returns the status and the text of the answer of a machine's Patroni."""
    patroni = HTTPConnection(host, int(os.environ["API_PORT"]), timeout=timeout)
    try:
        if body is None:
            patroni.request("GET", path)
        else:
            patroni.request(method, path, json.dumps(body), {"Authorization": f"Basic {LOGIN}"})
        answer = patroni.getresponse()
        return answer.status, answer.read().decode()
    except (OSError, HTTPException) as error:
        return None, f"Patroni does not answer: {error}"
    finally:
        patroni.close()


def get(path: str, host: str = "localhost", timeout: float = 10) -> Document:
    """Returns the object in an answer. It is empty after an error."""
    try:
        return dict(json.loads(ask(path, host=host, timeout=timeout)[1]))
    except ValueError:
        return {}


def members(host: str = "localhost") -> dict[str, Document]:
    return {member["name"]: member for member in get("/cluster", host).get("members", [])}


def addresses(name: str) -> set[str]:
    """Returns the addresses of a name in fleet.internal."""
    try:
        return {str(found[4][0]) for found in socket.getaddrinfo(f"{name}.fleet.internal", None)}
    except OSError:
        return set()


def accepts_connections(host: str) -> bool:
    """Whether a program listens on the port of PostgreSQL."""
    try:
        socket.create_connection((host, int(os.environ["PGPORT"])), timeout=2).close()
    except OSError:
        return False
    return True


def notify_ready() -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.sendto(b"READY=1", os.environ["NOTIFY_SOCKET"].replace("@", "\0", 1))
