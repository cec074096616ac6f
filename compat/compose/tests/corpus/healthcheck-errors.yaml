# Refused: a list without a kind, and durations without a unit.
services:
  a: {image: web, healthcheck: {test: [curl, localhost], interval: 30}}
