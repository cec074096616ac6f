# Labels are inserted into mounts at once. Other templates that name Swarm's objects get a warning.
services:
  a:
    image: web
    hostname: '{{.Service.Labels.tier}}-{{.Task.Slot}}'
    environment:
      UPSTREAM: '{{index .Service.Labels "com.docker.stack.namespace"}}_app'
      PLATFORM: '{{.Node.Platform.OS}}/{{.Node.Platform.Architecture}}'
      PADDED: '{{printf "%02s" .Task.Slot}}'
      ZONE: '{{.Node.Labels.zone}}'
      OTHER: '{{.ServiceName}} {{.Labels.Node}}'
    volumes: ["data:/data"]
    deploy: {labels: {tier: gold}}
volumes:
  data: {name: '{{index .Service.Labels "com.docker.stack.namespace"}}-{{.Task.Slot}}', x-backup: true}
