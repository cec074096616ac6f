FROM python:3.13-slim
COPY app.py /
STOPSIGNAL SIGINT
ENTRYPOINT ["python3", "-u", "/app.py"]
