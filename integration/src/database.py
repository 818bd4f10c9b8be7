"""Commits numbers to whichever of the machines in argv runs the database.

Prints each number with the time at which its commit was acknowledged. Ends with its input.
"""
import itertools, os, sys, threading, time
import psycopg2

threading.Thread(target=lambda: os._exit(len(sys.stdin.read()))).start()
numbers = itertools.count(1)
for host in itertools.cycle(sys.argv[1:]):
    try:
        database = psycopg2.connect(host=host)
        database.autocommit = True
        for number in numbers:
            database.cursor().execute("INSERT INTO commits VALUES (%s)", (number,))
            print(number, time.time(), flush=True)
            time.sleep(0.01)
    except psycopg2.Error:
        time.sleep(0.05)
