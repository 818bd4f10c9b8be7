"""A site that tells its visitors what it got from the front."""

import http.server
import os
from pathlib import Path

CRASHED = Path("/mnt/shared/crashed")
SHOWN_HEADERS = ("Host", "X-Forwarded-For", "X-Forwarded-Proto", "X-Forwarded-Host", "Cookie")


class Handler(http.server.BaseHTTPRequestHandler):
    """The first request for /crash ends its instance, and /status/N answers with that status."""

    protocol_version = "HTTP/1.1"

    def answer(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        _, verb, argument = (self.path.split("/") + ["", ""])[:3]
        if verb == "crash" and not CRASHED.exists():
            CRASHED.touch()
            os._exit(1)
        lines = [f"release {os.environ['RELEASE']}", f"{self.command} {self.path} {len(body)}"]
        lines += [f"{name}: {self.headers[name]}" for name in SHOWN_HEADERS if name in self.headers]
        text = "".join(f"{line}\n" for line in lines).encode()
        self.send_response(int(argument) if verb == "status" else 200)
        self.send_header("Content-Length", str(len(text)))
        self.send_header("X-Machine", os.uname().nodename)
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_POST = do_PUT = do_DELETE = answer


http.server.ThreadingHTTPServer(("", int(os.environ["PORT_HTTP"])), Handler).serve_forever()
