"""Counts in three ways: in SQLite, through mmap, and on shared storage after both.

The last count is acknowledged. Each start appends to `starts` how far the first two are behind it.
"""
import mmap, os, socket, sqlite3, sys, time

data, shared = os.environ["STATE_DIRECTORY"], "/mnt/shared/" + sys.argv[1]
db = sqlite3.connect(data + "/db", isolation_level=None)
db.execute("pragma journal_mode=wal")
db.execute("create table if not exists counts (n integer primary key)")
file = os.open(data + "/mapped", os.O_RDWR | os.O_CREAT)
os.ftruncate(file, max(4096, os.fstat(file).st_size))
mapped = mmap.mmap(file, 4096)
log = os.open(shared + ".acknowledged", os.O_RDWR | os.O_CREAT, 0o666)

count = db.execute("select coalesce(max(n), 0) from counts").fetchone()[0]
acknowledged = int(os.pread(log, 20, 0) or 0)
behind = [max(0, acknowledged - it) for it in (count, int.from_bytes(mapped[:8], "big"))]
health = db.execute("pragma integrity_check").fetchone()[0]
with open(shared + ".starts", "a") as starts:
    print(socket.gethostname(), health, count, *behind, file=starts)

while True:
    count += 1
    db.execute("insert into counts values (?)", (count,))
    mapped[:8] = count.to_bytes(8, "big")
    os.pwrite(log, b"%20d" % count, 0)
    time.sleep(0.05)
