"""Access to the REST API of Patroni, for the programs in this directory."""

import base64
import json
import os
import socket
from http.client import HTTPConnection, HTTPException

NAME = socket.gethostname().split(".")[0]
LOGIN = base64.b64encode(f"patroni:{os.environ['PATRONI_RESTAPI_PASSWORD']}".encode()).decode()


def ask(path, body=None, host="localhost"):
    """Returns the status and the text of the answer of a machine's Patroni."""
    patroni = HTTPConnection(host, 8008, timeout=30 if body else 10)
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
