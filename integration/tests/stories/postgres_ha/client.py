"""Writes orders to the primary, and logs each acknowledged one with its time."""

import socket
import time
import uuid

import psycopg2

log = open(f"/mnt/shared/orders-{socket.gethostname()}", "a", buffering=1)
while True:
    try:
        database = psycopg2.connect("host=db.fleet.internal user=postgres password=lab")
        database.autocommit = True
        while True:
            order = str(uuid.uuid4())
            database.cursor().execute("INSERT INTO orders VALUES (%s)", [order])
            log.write(f"{time.monotonic()} {order}\n")
            time.sleep(0.1)
    except psycopg2.Error:
        time.sleep(0.2)
