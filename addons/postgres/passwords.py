"""Makes the database accept the passwords of this member.

A deployment changes the credential of one member after the other, and may roll back. So each member
sets the passwords that it lacks. The sessions of the others continue, and in the end all have the same.
"""

import psycopg2
import yaml

from decide import Document
from member import CONFIGURATION, PRIMARY_HOST, UNIT, members
from postgres import connect, run, say

# The standbys may be locked out, and the server's log must not get the passwords.
PRELUDE = (
    "SET synchronous_commit = local; SET log_statement = none; SET log_min_error_statement = panic;"
)


def is_refused(login: Document) -> bool:
    try:
        connect(
            PRIMARY_HOST, "postgres", user=login["username"], password=login["password"], options=""
        ).close()
    except psycopg2.OperationalError as error:
        return "password authentication failed" in str(error)
    return False


def statement(login: Document) -> str:
    name, password = login["username"].replace('"', '""'), login["password"].replace("'", "''")
    return f"ALTER ROLE \"{name}\" PASSWORD '{password}';"


def set_passwords() -> None:
    logins = yaml.safe_load(CONFIGURATION.read_text())["postgresql"]["authentication"]
    refused = list(filter(is_refused, [logins["superuser"], logins["replication"]]))
    leaders = [name for name, it in members().items() if it["role"] == "leader"] if refused else []
    for leader in leaders:
        script = PRELUDE + "".join(map(statement, refused))
        psql = "psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1"
        run("fleetctl", "exec", "--machine", leader, UNIT, *psql, input=script, user=0)
        say(f"Set the password of {' and '.join(login['username'] for login in refused)}")
