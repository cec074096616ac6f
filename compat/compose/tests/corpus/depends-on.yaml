# The list means "started". The map names a condition. Nothing waits for a service that is not required and not active.
services:
  db: {image: db}
  jobs: {image: jobs, restart: "no"}
  debug: {image: debug, profiles: [debug]}
  list: {image: web, depends_on: [db]}
  map:
    image: web
    depends_on:
      db: {condition: service_healthy, restart: true}
      jobs: {condition: service_completed_successfully}
      debug: {condition: service_started, required: false}
      missing: {required: false}
