"""Uses `fleetctl exec UNIT` as a person at a terminal does."""
import os, pty, signal, sys, termios

signal.alarm(120)
child, terminal = pty.fork()
if child == 0:
    os.execvp("fleetctl", ["fleetctl", "exec", sys.argv[1]])


def type_and_expect(keys, text):
    os.write(terminal, keys)
    seen = b""
    while text not in seen:
        seen += os.read(terminal, 4096)
        print(seen, file=sys.stderr)


type_and_expect(b"", b"$ ")
termios.tcsetwinsize(terminal, (31, 97))
type_and_expect(b'until [ "$(stty size)" = "31 97" ]; do :; done; echo re""sized\r', b"resized")
type_and_expect(b"sh -c 'echo wai\"\"ting; exec sleep 999'\r", b"waiting")
type_and_expect(b"\x03", b"$ ")
type_and_expect(b"echo status $?\r", b"status 130")
os.write(terminal, b"exit 3\r")
assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 3
assert termios.tcgetattr(terminal)[3] & termios.ECHO, "the terminal is still raw"
