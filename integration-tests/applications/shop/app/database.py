import psycopg2


def connect():
    with open("/run/secrets/password") as file:
        password = file.read().strip()
    connection = psycopg2.connect(host="db", user="app", password=password, dbname="postgres", connect_timeout=15)
    connection.autocommit = True
    return connection
