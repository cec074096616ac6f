# A service with nothing but an image.
services:
  app:
    image: probe
    command:
      - id; pwd; umask; echo $$$$
      - env | grep -v ^HOSTNAME= | sort
      - test $$HOSTNAME = $$(hostname) && hostname | wc -c
      - status CapEff; status CapBnd; status NoNewPrivs; status Seccomp
      - ulimit -a
      - ls -A / /dev
      # The files in /etc are on a disk of the host, whose kind differs.
      - awk '$$2 ~ "^/etc/" { $$3 = "file" } { print $$2, $$3, substr($$4, 1, 2) }' /proc/mounts | sort
      - cat /proc/self/oom_score_adj /proc/sys/net/ipv4/ip_unprivileged_port_start /proc/sys/net/ipv4/ping_group_range
      - touch /new && echo >>/etc/hosts
