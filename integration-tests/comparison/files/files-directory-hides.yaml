# A directory hides the files of the image.
#
# before: mkdir filled && echo own >filled/own
services:
  filled: {image: probe, volumes: ["./filled:/seeded"], command: [ls /seeded]}
