"""Two clients that insert numbered rows through `db`: one keeps its connection, and one connects for each row.

Each appends `END NUMBER START OUTCOME` to a file outside of the host. A statement has no time limit, because a cancelled
commit counts as a success. So a connection that is never reset shows as a client that stops writing.
"""

import os
import sys
import threading
import time

import psycopg2


def write(kind, pause):
    client = f"{os.environ['NODE']}-{kind}-{os.urandom(4).hex()}"
    journal = open(f"/journals/{client}", "a", buffering=1)
    connection = None
    for number in range(sys.maxsize):
        start = time.time()
        try:
            connection = connection or psycopg2.connect(os.environ["DATABASE_URL"], connect_timeout=2)
            connection.autocommit = True
            connection.cursor().execute("INSERT INTO rows VALUES (%s, %s)", (client, number))
            outcome = "acknowledged"
        except psycopg2.errors.ReadOnlySqlTransaction:
            outcome = "read-only"
        except psycopg2.Error as error:
            outcome = "failed: " + " ".join(str(error).split())
        journal.write(f"{time.time():.6f} {number} {start:.6f} {outcome}\n")
        if connection and (kind == "new" or outcome != "acknowledged"):
            connection.close()
            connection = None
        time.sleep(pause)


threading.Thread(target=write, args=("new", 0.5), daemon=True).start()
write("kept", 0.1)
