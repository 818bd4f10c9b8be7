"""A DNS client for `bench names`.

time NAME COUNT SERVER...   asks the servers in turn; prints the median seconds of each
await NAME yes|no SERVER... prints "ready", and then the monotonic time from which the last server
                            has an address for the name, or has none
"""
import socket, statistics, sys, time

mode, name, argument, *servers = sys.argv[1:]
labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
query = b"\0\1\1\0\0\1\0\0\0\0\0\0" + labels + b"\0\0\1\0\1"


def connect(server):
    host, port = server.split(":")
    client = socket.socket(type=socket.SOCK_DGRAM)
    client.settimeout(10)
    client.connect((host, int(port)))
    return client


def has_address(client):
    client.send(query)
    return client.recv(512)[7] > 0


clients = [connect(server) for server in servers]
if mode == "time":
    times = {client: [] for client in clients}
    for _ in range(int(argument)):
        for client in clients:
            started = time.perf_counter()
            assert has_address(client)
            times[client].append(time.perf_counter() - started)
    print(*(statistics.median(times[client]) for client in clients))
else:
    print("ready", flush=True)
    deadline = time.monotonic() + 60
    while clients := [it for it in clients if has_address(it) != (argument == "yes")]:
        assert time.monotonic() < deadline
        time.sleep(0.002)
    print(time.monotonic())
