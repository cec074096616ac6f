# The network of the host, and none.
services:
  of-host:
    image: probe
    network_mode: host
    command: ["ip -o -4 address show eth0 | grep -o '10[.0-9]*/24'", hostname]
    deploy: {placement: {constraints: [node.hostname == host1]}}
  without: {image: probe, network_mode: none, command: [ls /sys/class/net]}
