"""Sends up to 20 requests a second to each address, and prints the time and the page of each answer."""
import http.client, os, sys, threading, time


def visit(address):
    front = http.client.HTTPConnection(address, timeout=2)
    while True:
        try:
            front.request("GET", "/?visitor", headers={"Host": "example.com"})
            response = front.getresponse()
            body = response.read().strip()
            page = body if response.status == 200 else b"failed"
        except (OSError, http.client.HTTPException):
            page = b"failed"
            front.close()
        os.write(1, b"%f %s\n" % (time.time(), page))
        time.sleep(0.05)


for address in sys.argv[1:]:
    threading.Thread(target=visit, args=[address]).start()
