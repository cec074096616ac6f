# Another driver brings its own options; without a driver, the options are merged.
services:
  a: {image: web, logging: {driver: json-file, options: {max-size: 1m}}}
  b: {image: web, logging: {driver: json-file, options: {max-size: 1m}}}
