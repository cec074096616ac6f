# Compose changes a number without quotes.
#
# differs: app: echo $VERSION => 1.10
# warning: 1.10
# manual: `1.10`, `010`
services:
  app: {image: probe, environment: {VERSION: 1.10}, command: [echo $$VERSION]}
