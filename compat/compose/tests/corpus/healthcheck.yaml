# A text and CMD-SHELL are for a shell; the words of CMD are quoted for it. NONE and `disable` turn the image's check off.
services:
  text: {image: web, healthcheck: {test: "curl -f http://localhost || exit 1", interval: 1m30s, timeout: 10s, retries: 3, start_period: 40s, start_interval: 5s}}
  shell: {image: web, healthcheck: {test: [CMD-SHELL, "pg_isready -U $$USER"]}}
  command: {image: web, healthcheck: {test: [CMD, pg_isready, -U, "my user"]}}
  none: {image: web, healthcheck: {test: [NONE]}}
  disabled: {image: web, healthcheck: {disable: true}}
  timing: {image: web, healthcheck: {interval: 10s}}
