"""Sends up to 20 requests a second to each address, and prints a line for each request that fails."""
import http.client, sys, threading, time


def visit(address):
    front = http.client.HTTPConnection(address, timeout=2)
    while True:
        try:
            front.request("GET", "/?visitor", headers={"Host": "example.com"})
            response = front.getresponse()
            if not response.read().startswith(b"Hello"):
                print(address, response.status, flush=True)
        except (OSError, http.client.HTTPException) as error:
            print(address, repr(error), flush=True)
            front.close()
        time.sleep(0.05)


for address in sys.argv[1:]:
    threading.Thread(target=visit, args=[address]).start()
