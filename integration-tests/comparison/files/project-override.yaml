# The override file, `extends` and a profile that is not active.
#
# before: echo 'services: {app: {environment: {B: override}, user: app}}' >compose.override.yaml
# before: echo 'services: {base: {image: probe, environment: {A: base, B: base}, working_dir: /tmp}}' >base.yaml
services:
  app: {extends: {file: base.yaml, service: base}, command: ["echo $$A $$B; pwd; id -u"]}
  debug: {image: probe, profiles: [debug]}
