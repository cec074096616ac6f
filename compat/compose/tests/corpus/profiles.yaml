# Services without a profile, and those of the profile `active`.
services:
  a: {image: web}
  b: {image: web, profiles: [debug, active]}
  c: {image: web, profiles: [debug]}
