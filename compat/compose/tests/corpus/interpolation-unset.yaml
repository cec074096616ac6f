# A variable without a value is empty, with one warning for all of them.
services:
  a: {image: "web$TAG", environment: {A: "${UNSET}"}}
