"""Access to Patroni, the cluster's names and systemd, for the programs in this directory."""

import base64
import json
import os
import socket
from http.client import HTTPConnection, HTTPException

NAME = socket.gethostname().split(".")[0]
MEMBERS, PRIMARY = os.environ["MEMBERS"], os.environ["PRIMARY"]
# What the cluster puts before the names of a namespace.
PREFIX = os.environ["FLEET_NAMESPACE"] + "--" if os.environ.get("FLEET_NAMESPACE") else ""
EXEC = f"fleetctl exec --machine {NAME} {PREFIX}{MEMBERS}"
LOGIN = base64.b64encode(f"patroni:{os.environ['PATRONI_RESTAPI_PASSWORD']}".encode()).decode()


def ask(path, body=None, host="localhost", timeout=10):
    """Returns the status and the text of the answer of a machine's Patroni."""
    patroni = HTTPConnection(host, int(os.environ["API_PORT"]), timeout=30 if body else timeout)
    try:
        if body:
            patroni.request("POST", path, json.dumps(body), {"Authorization": f"Basic {LOGIN}"})
        else:
            patroni.request("GET", path)
        answer = patroni.getresponse()
        return answer.status, answer.read().decode()
    except (OSError, HTTPException) as error:
        return None, f"Patroni does not answer: {error}"
    finally:
        patroni.close()


def get(path, host="localhost"):
    """Returns the object in an answer. It is empty after an error."""
    try:
        return json.loads(ask(path, host=host)[1])
    except ValueError:
        return {}


def addresses(name):
    """Returns the addresses of a name in fleet.internal."""
    try:
        return {found[4][0] for found in socket.getaddrinfo(f"{name}.fleet.internal", None)}
    except OSError:
        return set()


def notify_ready():
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.sendto(b"READY=1", os.environ["NOTIFY_SOCKET"].replace("@", "\0", 1))
