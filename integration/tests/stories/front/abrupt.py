"""A server that fails in several ways. Its argument is the name of its instance."""
import http.server
import os
import socket
import sys
import threading

instance = sys.argv[1]


class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self, text):
        self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(text), text))

    def do_GET(self):
        if self.path == "/bug":  # every instance closes the connection
            with open("/run/abrupt-bugs", "a") as log:
                print(instance, file=log)
        elif self.path == "/cut":
            self.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nrow;\r\n")
        elif self.path.startswith("/close") and instance == "1":
            pass  # as a program that has begun to end, and still has its port
        elif self.path.startswith("/exit") and instance == "1":
            os._exit(1)
        else:
            self.answer(f"{instance};".encode())

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path == "/refuse":  # as a program that reloads
            server.socket.shutdown(socket.SHUT_RD)
            server.shutdown()
        self.answer(body)


server = http.server.ThreadingHTTPServer(("", int(os.environ["PORT_HTTP"])), Handler)
server.serve_forever()
threading.Event().wait()
