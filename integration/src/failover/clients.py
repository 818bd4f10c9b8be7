"""Runs the client that argv names. Each appends the time of every success to its file in LOGS.

The clients keep the default settings of their libraries. They end at their first error, and systemd
starts them again. Only `producer`, which tells when the services answer, has time limits. Large
libraries are imported where they are used, so that they do not delay the start of the other clients.
"""

import os
import select
import subprocess
import sys
import threading
import time

import psycopg2
import redis

REDIS = "cache.fleet.internal"
LOGS = os.environ["LOGS"]


def succeeded(name=sys.argv[1]):
    with open(f"{LOGS}/{name}", "a") as log:
        print(time.time(), file=log)


def connect(**options):
    database = psycopg2.connect("", **options)
    database.autocommit = True
    return database


def query():
    cursor = connect().cursor()
    while True:
        cursor.execute("SELECT pg_sleep(0.1)")
        succeeded()


def listen():
    database = connect()
    database.cursor().execute("LISTEN news")
    while True:
        select.select([database], [], [])
        database.poll()
        database.notifies.clear()
        succeeded()


def pool():
    """Keeps running: the pool replaces its connections after an error."""
    import sqlalchemy

    engine = sqlalchemy.create_engine("postgresql://")

    def serve_requests():
        while True:
            try:
                with engine.connect() as connection:
                    connection.execute(sqlalchemy.text("SELECT pg_sleep(0.1)"))
                succeeded()
            except sqlalchemy.exc.DBAPIError:
                time.sleep(0.1)

    for _ in range(3):
        threading.Thread(target=serve_requests).start()


def blocking_read():
    server = redis.Redis(REDIS)
    while server.blpop("news"):
        succeeded()


def worker():
    """The job queue's own program. Its jobs write the log."""
    subprocess.run(["rq", "worker", "--quiet", "--url", f"redis://{REDIS}"], check=True)


def notify():
    database = connect(connect_timeout=2, tcp_user_timeout=500)
    database.cursor().execute("NOTIFY news")
    database.close()
    succeeded("postgres")


def enqueue():
    import rq

    server = redis.Redis(REDIS, socket_timeout=0.5)
    server.rpush("news", "news")
    queue = rq.Queue(connection=server)
    if queue.count == 0:
        queue.enqueue("os.system", f"date +%s.%N >>{LOGS}/worker")
    succeeded("redis")


def producer():
    """Gives the other clients work. No attempt waits for an earlier one, which may hang."""

    def attempt(action):
        try:
            action()
        except (psycopg2.Error, redis.RedisError):
            pass

    while True:
        for action in notify, enqueue:
            threading.Thread(target=attempt, args=[action]).start()
        time.sleep(0.1)


globals()[sys.argv[1].replace("-", "_")]()
