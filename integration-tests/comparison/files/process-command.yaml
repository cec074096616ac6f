# `command` and `entrypoint` as text and as list. An entrypoint removes the command of the image.
services:
  of-image: {image: probe}
  text: {image: probe, command: "'echo  a' \"echo 'b  c'\" echo\\ d"}
  entrypoint: {image: probe, entrypoint: probe 'echo entrypoint'}
  both: {image: probe, entrypoint: [probe, echo first], command: [echo second]}
  removed: {image: probe, entrypoint: [], command: [probe, echo alone]}
