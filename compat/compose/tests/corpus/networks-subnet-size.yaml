# The first subnet of a usable size counts. The others are reported.
services:
  a: {image: web}
networks:
  default:
    ipam:
      config:
        - subnet: 10.5.0.0/29
        - subnet: 10.6.0.0/24
        - subnet: 10.7.0.0/24
