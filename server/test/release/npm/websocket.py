"""Uses a bucket over WebSocket, across the kill of its broker. Usage: websocket.py URL..."""

import asyncio
import sys

import nats


async def main():
    connection = await nats.connect(sys.argv[1:], dont_randomize=True, max_reconnect_attempts=-1)
    config = await connection.jetstream().key_value("config")
    assert (await config.get("colour")).value == b"green"
    print("done get\nrestart", flush=True)
    await asyncio.to_thread(input)
    while True:
        try:
            await config.put("colour", b"blue")
            break
        except nats.errors.Error:
            await asyncio.sleep(0.1)
    print("done put", flush=True)
    await connection.close()


asyncio.run(main())
