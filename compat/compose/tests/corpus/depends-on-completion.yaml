# A service whose completion is awaited runs once, unless the file says otherwise. Other services stay as they are.
services:
  migrate: {image: job, deploy: {resources: {limits: {memory: 64M}}}}
  limited: {image: job, deploy: {restart_policy: {max_attempts: 3}}}
  always: {image: job, restart: always}
  db: {image: db, deploy: {replicas: 1}}
  web:
    image: web
    deploy: {replicas: 3}
    depends_on:
      db: {condition: service_healthy}
      migrate: {condition: service_completed_successfully}
      limited: {condition: service_completed_successfully}
      always: {condition: service_completed_successfully}
