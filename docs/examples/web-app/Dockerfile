FROM python:3.13-slim
RUN pip install psycopg2-binary
COPY app.py /
STOPSIGNAL SIGINT
ENTRYPOINT ["python3", "-u", "/app.py"]
