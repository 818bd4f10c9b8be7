"""Commits numbers to whichever of the machines in argv runs the database.

Prints each number with the time at which its commit was acknowledged.
"""
import itertools, sys, time
import psycopg2

numbers = itertools.count(1)
for host in itertools.cycle(sys.argv[1:]):
    try:
        # without the two limits, a machine that has lost its power holds the client for minutes
        database = psycopg2.connect(host=host, connect_timeout=2, tcp_user_timeout=1000,
                                    keepalives_idle=1, keepalives_interval=1)
        database.autocommit = True
        for number in numbers:
            database.cursor().execute("INSERT INTO commits VALUES (%s)", (number,))
            print(number, time.time(), flush=True)
            time.sleep(0.01)
    except psycopg2.Error:
        time.sleep(0.05)
