# The policy below `deploy` wins over `restart`.
services:
  a:
    image: web
    restart: always
    deploy: {restart_policy: {condition: on-failure, delay: 5s, max_attempts: 3, window: 120s}}
  b: {image: web, deploy: {restart_policy: {condition: none}}}
