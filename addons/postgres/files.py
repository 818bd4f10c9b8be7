#!/usr/bin/python3 -B
"""Becomes the server of pgBackRest from which the archive reads this member's files."""

import os

import backrest
from postgres import SESSION, main


def serve() -> None:
    backrest.configure(backrest.server(os.environ["BACKUP_PORT"]))
    os.environ["PGOPTIONS"] = SESSION
    os.execvp(backrest.PGBACKREST[0], [*backrest.PGBACKREST, "server"])


main(serve)
