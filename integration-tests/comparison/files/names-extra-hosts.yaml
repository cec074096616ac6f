# `extra_hosts` wins over the name of a service.
services:
  web:
    image: probe
    extra_hosts: ["one:192.0.2.1", "two=192.0.2.2", "web:192.0.2.3", "six:::1", "host.docker.internal:host-gateway"]
    command:
      - addresses one; addresses two; addresses web; addresses localhost | sort -u
      - getent hosts six
      - has_addresses 1 host.docker.internal
