FROM debian:13-slim
# A fixed ID keeps the volumes readable if you add packages that create users.
RUN id postgres || useradd --system --uid 999 --user-group --home-dir /var/lib/postgresql postgres
RUN apt-get update \
    && apt-get install --yes --no-install-recommends etcd-client etcd-server patroni postgresql python3-etcd \
    && rm -rf /var/lib/apt/lists/* /var/lib/postgresql/* /etc/postgresql/* \
    && install -d -o postgres -g postgres /data /run/postgresql \
    && mkdir -p /opt && ln -s /usr/lib/postgresql/*/bin /opt/postgresql
# A database that moves in from the official image has this locale.
RUN localedef -i en_US -f UTF-8 en_US.UTF-8
COPY . /opt/member/
RUN chmod -R a+rx /opt/member
ENV PATH=/opt/member:/opt/postgresql:/usr/sbin:/usr/bin LANG=C.UTF-8 PYTHONUNBUFFERED=1 \
    PGDATA=/data/current PGHOST=/run/postgresql PATRONICTL_CONFIG_FILE=/opt/member/patroni.yaml
USER postgres
CMD ["python3", "/opt/member/database.py"]
