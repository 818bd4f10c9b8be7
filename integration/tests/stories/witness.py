# Prints which machines have an address, whenever that changes: the time since the host booted, and their names.
# Arguments: the address, and the network namespace of each machine.
#
# A program can bind a socket to an address only where the kernel has it. That takes microseconds, and works on machines that are
# suspended or cut off.
import ctypes, os, socket, sys, time

libc = ctypes.CDLL(None, use_errno=True)
address, namespaces = sys.argv[1], sys.argv[2:]
family = socket.AF_INET6 if ":" in address else socket.AF_INET


def has_address(namespace):
    try:
        descriptor = os.open(namespace, os.O_RDONLY)
    except OSError:
        return False  # the machine is off
    try:
        if libc.setns(descriptor, 0x40000000) != 0:  # CLONE_NEWNET
            return False
    finally:
        os.close(descriptor)
    with socket.socket(family, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((address, 0))
            return True
        except OSError:
            return False


previous = None
while True:
    found = [it for it in namespaces if has_address(it)]
    # the address may have moved while this process did not run: the first owner must still have it
    if len(found) > 1 and not has_address(found[0]):
        continue
    owners = [os.path.basename(it).rsplit(".", 1)[1] for it in found]
    if owners != previous:
        print(f"{time.clock_gettime(time.CLOCK_BOOTTIME):.3f}", *owners, flush=True)
        previous = owners
    time.sleep(0.002)
