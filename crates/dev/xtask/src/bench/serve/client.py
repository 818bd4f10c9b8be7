"""Sends 200 requests a second to each address, each on a new connection. Prints the address for each
request that has no status 200 after two seconds."""
import asyncio, itertools, sys, time


async def succeeds(address):
    reader, writer = await asyncio.open_connection(address, 80)
    try:
        writer.write(b"GET /hostname HTTP/1.0\r\nHost: example.com\r\n\r\n")
        return (await reader.read())[8:13] == b" 200 "
    finally:
        writer.close()


async def request(address):
    try:
        if await asyncio.wait_for(succeeds(address), 2):
            return
    except (OSError, asyncio.TimeoutError):
        pass
    print(address, flush=True)


async def main():
    started = time.monotonic()
    async with asyncio.TaskGroup() as requests:
        for number in itertools.count():
            await asyncio.sleep(started + number / 200 - time.monotonic())
            for address in sys.argv[1:]:
                requests.create_task(request(address))


asyncio.run(main())
