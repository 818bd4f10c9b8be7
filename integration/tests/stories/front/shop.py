"""Answers with the status in its argument while its database runs. Its health check always passes."""
import http.server
import os
import sys
import time


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        is_broken = "bug" in self.path or not os.path.exists("/run/shop-db")
        status = 200 if self.path == "/up" else 500 if is_broken else int(sys.argv[1])
        if self.path == "/" and os.path.exists("/run/shop-db/hang"):
            time.sleep(60)
        if self.path == "/api/socket":
            self.wfile.write(b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
            return time.sleep(1.1)
        time.sleep(1.1 if "slow" in self.path else 0)
        self.send_response(status)
        self.send_header("Location", self.path)
        self.end_headers()
        self.wfile.write(str(status).encode())


http.server.ThreadingHTTPServer(("", int(os.environ["PORT_HTTP"])), Handler).serve_forever()
