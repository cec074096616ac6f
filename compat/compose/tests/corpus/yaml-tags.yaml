# Refused: only !reset and !override exist.
services:
  a: {image: !secret web}
