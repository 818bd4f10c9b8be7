"""A server with one thread that keeps its connections. /bug ends it, and /slow takes a while."""
import http.server
import os
import socket
import sys
import time

version, address = sys.argv[1:]


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        if self.path == "/bug":
            os._exit(1)
        time.sleep(0.2 if self.path.startswith("/slow") else 0)
        page = f"{version}@{socket.gethostname()};".encode()
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(page), page))


http.server.HTTPServer.request_queue_size = 64
http.server.HTTPServer((address, int(os.environ["PORT_HTTP"])), Handler).serve_forever()
