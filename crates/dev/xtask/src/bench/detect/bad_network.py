# Delays and loses the frames between machines, also on kernels without netem. The bridge no longer
# forwards between the ports; this program does.
# Arguments: the delay in milliseconds, the loss in percent, and the ports of the bridge.
import collections, os, random, select, socket, subprocess, sys, time

SOL_PACKET, PACKET_VNET_HDR, PACKET_IGNORE_OUTGOING, ETH_P_ALL = 263, 15, 23, 3
delay, loss = float(sys.argv[1]) / 1000, float(sys.argv[2]) / 100
# a network does not wait for a processor
os.nice(-20)
ports = []
for name in sys.argv[3:]:
    port = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
    # frames of veth have no checksums yet, which this header tells the receiver
    port.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
    port.setsockopt(SOL_PACKET, PACKET_IGNORE_OUTGOING, 1)
    port.bind((name, ETH_P_ALL))
    ports.append(port)
    subprocess.run(["bridge", "link", "set", "dev", name, "isolated", "on"], check=True)

queue, port_of = collections.deque(), {}
while True:
    wait = max(0, queue[0][0] - time.monotonic()) if queue else None
    for source in select.select(ports, [], [], wait)[0]:
        frame = source.recv(1 << 17)
        receiver, sender = frame[10:16], frame[16:22]
        port_of[sender] = source
        for port in ports:
            is_addressed = receiver[0] & 1 or port_of.get(receiver) is port
            if port is not source and is_addressed and random.random() >= loss:
                queue.append((time.monotonic() + delay, port, frame))
    while queue and queue[0][0] <= time.monotonic():
        _, port, frame = queue.popleft()
        port.send(frame)
