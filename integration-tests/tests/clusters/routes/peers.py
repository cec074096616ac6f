"""Real peers for the test of routes: `serve` runs a gRPC server and a WebSocket server, `call` and `talk` are clients."""

import queue
import socket
import ssl
import sys
from concurrent.futures import ThreadPoolExecutor


def serve():
    import grpc
    from grpc_health.v1 import health, health_pb2_grpc
    from grpc_reflection.v1alpha import reflection
    from websockets.sync.server import serve as websocket_server

    server = grpc.server(ThreadPoolExecutor(8))
    health_pb2_grpc.add_HealthServicer_to_server(health.HealthServicer(), server)
    reflection.enable_server_reflection([health.SERVICE_NAME, reflection.SERVICE_NAME], server)
    server.add_insecure_port("0.0.0.0:9000")
    server.start()

    def echo(connection):
        names = [name for name, _ in connection.request.headers.raw_items()]
        connection.send(f"{connection.request.path} {'Sec-WebSocket-Key' in names}")
        for message in connection:
            connection.send(message)

    websocket_server(echo, "0.0.0.0", 9001).serve_forever()


def talk(url, address, port, root):
    from websockets.sync.client import connect

    context = ssl.create_default_context(cafile=root) if url.startswith("wss:") else None
    with connect(url, sock=socket.create_connection((address, int(port))), ssl=context, proxy=None) as connection:
        greeting = connection.recv(10)
        for message in ['GET /?" HTTP/1.1', bytes(range(256)) * 1000]:
            connection.send(message)
            assert connection.recv(10) == message
        names = [name for name, _ in connection.response.headers.raw_items()]
        print(greeting, "Sec-WebSocket-Accept" in names)


def call(name: str, target: str, root: str = "") -> None:
    import grpc
    from grpc_health.v1 import health_pb2, health_pb2_grpc
    from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc

    options = [("grpc.default_authority", name), ("grpc.enable_http_proxy", 0)]
    if root:
        with open(root, "rb") as file:
            channel = grpc.secure_channel(target, grpc.ssl_channel_credentials(file.read()), options)
    else:
        channel = grpc.insecure_channel(target, options)

    # A stream in both directions. Each question waits for the last answer, so a proxy that buffers fails.
    questions: queue.Queue[object] = queue.Queue()
    answers = reflection_pb2_grpc.ServerReflectionStub(channel).ServerReflectionInfo(iter(questions.get, None), 10)
    for _ in range(2):
        questions.put(reflection_pb2.ServerReflectionRequest(file_containing_symbol="grpc.health.v1.Health"))
        assert next(answers).file_descriptor_response.file_descriptor_proto
    questions.put(None)
    assert not list(answers)

    for service in ["", "unknown"]:
        try:
            answer = health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest(service=service), 10)
            print(answer.ServingStatus.Name(answer.status))
        except grpc.RpcError as error:
            print(error.code().name)


{"serve": serve, "call": call, "talk": talk}[sys.argv[1]](*sys.argv[2:])
