# Refused: a service that nobody defines, one whose profile is not active, a condition that does not exist, and a cycle.
services:
  a: {image: web, depends_on: [missing]}
  b: {image: web, depends_on: [debug]}
  c: {image: web, depends_on: {a: {condition: healthy}}}
  d: {image: web, depends_on: [e]}
  e: {image: web, depends_on: [f]}
  f: {image: web, depends_on: [d]}
  debug: {image: debug, profiles: [debug]}
