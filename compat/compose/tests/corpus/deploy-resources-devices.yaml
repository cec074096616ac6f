# Generic resources are reserved, and GPUs are requested from the engine.
services:
  a:
    image: web
    deploy:
      resources:
        reservations:
          generic_resources: [{discrete_resource_spec: {kind: ssd, value: 2}}]
          devices: [{driver: nvidia, count: 1, capabilities: [gpu]}]
  b: {image: web, gpus: all}
