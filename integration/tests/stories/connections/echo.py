"""`serve PORT` echoes what it gets. `wait NAME ADDRESS PORT` connects, and then only waits.

The state of a waiting connection is in /root/NAME: "open", and then how it has ended.
"""

import pathlib
import socket
import socketserver
import sys


class Echo(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.writelines(self.rfile)


if sys.argv[1] == "serve":
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer(("", int(sys.argv[2])), Echo).serve_forever()

state = pathlib.Path("/root", sys.argv[2])
# like Java, it reaches IPv4 through a socket of IPv6
with socket.create_connection((f"::ffff:{sys.argv[3]}", int(sys.argv[4]))) as connection:
    connection.sendall(b"hello\n")
    connection.recv(6)
    state.write_text("open")
    try:
        connection.recv(1)
        state.write_text("closed")
    except OSError as error:
        state.write_text(type(error).__name__)
