# Options that are off are in the specification, because the engine may have another default. Empty ones are not.
services:
  a: {image: web, tty: false, init: false, privileged: no, read_only: "false", cap_add: [], sysctls: {}, dns: , network_mode: bridge}
