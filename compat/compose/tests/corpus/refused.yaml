# Keys of Compose that swarmlet does not support, with what to do instead.
services:
  a: {image: web, external_links: [c], cgroup: host, mac_address: "02:42:ac:11:65:43"}
