import os

import psycopg2


def connect():
    with open(os.environ["PASSWORD_FILE"]) as file:
        password = file.read().strip()
    connection = psycopg2.connect(host="database", user="app", password=password, dbname="postgres", connect_timeout=15)
    connection.autocommit = True
    return connection
