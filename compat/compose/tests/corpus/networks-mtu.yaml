# The MTU is the only option of network drivers that has an effect.
services:
  app: {image: web, networks: [small, wrong]}
networks:
  small: {driver_opts: {com.docker.network.driver.mtu: 1400}}
  wrong: {driver_opts: {com.docker.network.driver.mtu: large}}
