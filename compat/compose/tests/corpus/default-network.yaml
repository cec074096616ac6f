# The network `default` can be changed at the top. A stack where nobody uses it does not create it.
services:
  a: {image: web}
networks:
  default: {internal: true, labels: {owner: me}}
  unused: {}
