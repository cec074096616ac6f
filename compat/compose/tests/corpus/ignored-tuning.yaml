# Keys that only tune how containers share a host get a warning or a note, and change nothing.
services:
  a:
    image: web
    cpu_shares: 90
    cpuset: "0"
    memswap_limit: 1g
    blkio_config: {weight: 300}
