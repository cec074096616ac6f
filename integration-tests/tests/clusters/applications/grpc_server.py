"""grpc_server.py ADDRESS: `Echo` answers at once, and `Watch` sends one message and stays open."""

import asyncio
import sys
from collections.abc import AsyncIterator

import grpc


async def echo(request: bytes, _context: object) -> bytes:
    return request


async def watch(request: bytes, _context: object) -> AsyncIterator[bytes]:
    yield request
    await asyncio.Event().wait()


async def serve(address: str) -> None:
    methods = {"Echo": grpc.unary_unary_rpc_method_handler(echo), "Watch": grpc.unary_stream_rpc_method_handler(watch)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("test", methods)])
    server.add_insecure_port(address)
    await server.start()
    await server.wait_for_termination()


asyncio.run(serve(sys.argv[1]))
