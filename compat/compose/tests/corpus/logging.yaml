# Options without a driver are for Docker's default driver.
services:
  a: {image: web, logging: {driver: local, options: {max-size: 10m, max-file: 3}}}
  b: {image: web, logging: {options: {max-size: "10m"}}}
