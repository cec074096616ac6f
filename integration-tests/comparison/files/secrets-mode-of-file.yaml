# Compose mounts the file of a secret or a config with its mode.
#
# before: echo text | tee key >start && chmod 600 key && chmod 755 start
# differs: app: stat -c %a /run/secrets/key /start => 444 444
# warning: key has the mode 0600, but containers see 0444
# warning: start has the mode 0755, but containers see 0444
# manual: a secret or config from a file that is executable or private
services:
  app: {image: probe, secrets: [key], configs: [start], command: [stat -c %a /run/secrets/key /start]}
secrets: {key: {file: ./key}}
configs: {start: {file: ./start}}
