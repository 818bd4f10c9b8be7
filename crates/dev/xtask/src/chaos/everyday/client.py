"""Asks both sites, and writes numbers to PostgreSQL and Redis, at the rate and addresses in argv.

Prints a line for each request: the service, "ok" or "failed", the time of that outcome, and the number.
"""
import itertools, os, select, socket, sys, threading, time
import psycopg2
from psycopg2.extensions import POLL_OK, POLL_READ

INTERVAL = 1 / int(sys.argv[1])
ADDRESSES = sys.argv[2:]
# A request fails after this many seconds without an answer.
LIMIT = 5
# A database is on only one of the machines, and the others may not answer at all.
CONNECT_LIMIT = 1


def log(service, is_ok, number):
    os.write(1, f"{service} {'ok' if is_ok else 'failed'} {time.time():.3f} {number}\n".encode())


def numbers():
    """Counts at a steady pace, and does not catch up after a delay."""
    for number in itertools.count():
        due = time.monotonic() + INTERVAL
        yield number
        time.sleep(max(0, due - time.monotonic()))


def rotated(first):
    first %= len(ADDRESSES)
    return ADDRESSES[first:] + ADDRESSES[:first]


def visit(host, number):
    """Like a browser, tries the next address if a connection is refused or has no route."""
    for address in rotated(number):
        try:
            connection = socket.create_connection((address, 80), LIMIT)
        except TimeoutError:
            return False
        except OSError:
            continue
        try:
            with connection:
                connection.sendall(b"GET / HTTP/1.0\r\nHost: %s\r\n\r\n" % host)
                head, _, body = connection.makefile("rb").read().partition(b"\r\n\r\n")
                # Caddy answers for an unknown domain with an empty page
                return head[8:13] == b" 200 " and body.isdigit()
        except OSError:
            return False
    return False


def log_visit(service, host, number):
    log(service, visit(host, number), number)


class Postgres:
    def __init__(self, address):
        self.connection = psycopg2.connect(host=address, port=15432, user="postgres", sslmode="disable", async_=True)
        self.close = self.connection.close
        if not select.select([], [self.connection], [], CONNECT_LIMIT)[1]:
            raise TimeoutError
        self.wait()

    def wait(self):
        while (state := self.connection.poll()) != POLL_OK:
            files = ([self.connection], []) if state == POLL_READ else ([], [self.connection])
            if not any(select.select(*files, [], LIMIT)):
                raise TimeoutError

    def write(self, number):
        cursor = self.connection.cursor()
        cursor.execute("INSERT INTO writes VALUES (%s)", (number,))
        self.wait()


class Redis:
    def __init__(self, address):
        self.connection = socket.create_connection((address, 6379), CONNECT_LIMIT)
        self.connection.settimeout(LIMIT)
        self.close = self.connection.close

    def write(self, number):
        self.connection.sendall(b"SADD writes %d\r\n" % number)
        with self.connection.makefile("rb") as answer:
            if answer.readline() != b":1\r\n":
                raise ConnectionError


def write_forever(service, connect):
    """Keeps its connection until a write fails, and then looks for the database at all addresses."""
    database, last = None, 0
    for number in numbers():
        for address in [] if database else rotated(last):
            try:
                database, last = connect(address), ADDRESSES.index(address)
                break
            except (OSError, psycopg2.Error):
                pass
        try:
            if database:
                database.write(number)
        except (OSError, psycopg2.Error):
            database.close()
            database = None
        log(service, database is not None, number)


for writer in ("postgres", Postgres), ("redis", Redis):
    threading.Thread(target=write_forever, args=writer, daemon=True).start()
for number in numbers():
    for site in ("site", b"example.com"), ("container", b"box.example.com"):
        threading.Thread(target=log_visit, args=[*site, number], daemon=True).start()
