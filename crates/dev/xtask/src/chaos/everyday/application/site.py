"""Serves the content of the file argv[2] on the port argv[1]. A request for /crash ends the server."""
import http.server, os, socket, socketserver, sys

with open(sys.argv[2], "rb") as file:
    version = file.read()
if version.startswith(b"bad"):
    sys.exit("this version does not start")


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/crash":
            os._exit(1)
        self.send_response(200)
        self.send_header("Content-Length", str(len(version)))
        self.end_headers()
        self.wfile.write(version)

    def log_message(self, *_):
        pass


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 128


server = Server(("", int(sys.argv[1])), Handler)
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", os.environ["NOTIFY_SOCKET"])
server.serve_forever()
