# Other networks have a way out.
services:
  web: {image: probe, command: [ping -c 1 -W 5 10.99.0.254 >/dev/null, ls /sys/class/net, cat /sys/class/net/eth0/mtu]}
