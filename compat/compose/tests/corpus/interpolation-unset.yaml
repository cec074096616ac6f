# A variable without a value is empty, with one warning for each place.
services:
  a: {image: "web$TAG", environment: {A: "${UNSET}"}}
