# Sends an ARP request and a ping to each address in the arguments, a hundred times a second. Prints
#   ADDRESS owners MAC...     when other machines have answered a request than the one before
#   ADDRESS silent            when a ping is not answered after answered ones
#   ADDRESS silence SECONDS   when a ping is answered after unanswered ones
import itertools, socket, struct, subprocess, sys, time

addresses = sys.argv[1:]
# Each request has a MAC address of its own as the sender. It tells which request an answer belongs
# to, and keeps the answers out of the ARP cache that the pings use.
subprocess.run(["ip", "link", "set", "bridge", "promisc", "on"], check=True)
arp = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
arp.bind(("bridge", 0x0806))
HEADER = b"\xff" * 6 + arp.getsockname()[4] + struct.pack("!HHHBBH", 0x0806, 1, 0x0800, 6, 4, 1)
SENDER = socket.inet_aton("10.99.200.2")
PING = struct.pack("!BBHI", 8, 0, 0xF7FF, 0)
pings = {it: socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) for it in addresses}
for address, ping in pings.items():
    ping.connect((address, 0))


def received(source):
    try:
        while True:
            yield source.recv(128, socket.MSG_DONTWAIT)
    except OSError:
        return


previous, silent_since = {}, {}
for number in itertools.count():
    sent, mac = time.monotonic(), b"\x02\x98" + struct.pack("!I", number)
    for address in addresses:
        arp.send(HEADER + mac + SENDER + bytes(6) + socket.inet_aton(address))
        try:
            pings[address].send(PING, socket.MSG_DONTWAIT)
        except OSError:
            pass  # no machine has the address
    time.sleep(0.01)
    answers = [it for it in received(arp) if it[:6] == mac]
    for address in addresses:
        owners = {it[22:28].hex(":") for it in answers if socket.inet_ntoa(it[28:32]) == address}
        if owners != previous.get(address):
            print(address, "owners", *sorted(owners), flush=True)
            previous[address] = owners
        if not [it for it in received(pings[address]) if it[20] == 0]:
            if address not in silent_since:
                print(address, "silent", flush=True)
                silent_since[address] = sent
        elif address in silent_since:
            print(address, "silence", sent - silent_since.pop(address), flush=True)
