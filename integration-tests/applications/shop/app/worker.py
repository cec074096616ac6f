# Writes each order into the database.
import signal
import socket
import threading

import database
import redis

# An order that has left the queue would be lost if the worker exited at once.
stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
queue = redis.Redis("queue")
cursor = database.connect().cursor()
while not stopping.is_set():
    order = queue.blpop("new", timeout=1)
    if order is None:
        continue
    (_, ticket) = order
    cursor.execute("INSERT INTO orders (ticket, worker) VALUES (%s, %s)", [ticket.decode(), socket.gethostname()])
    queue.rpush(f"done:{ticket.decode()}", "ok")
