services:
  a: {image: i, volumes: ["data:/data"], networks: [back], secrets: [key], configs: [site]}
volumes: {data: {external: true, name: "${N:-}"}}
networks: {back: {external: true, name: "${N:-}"}}
secrets: {key: {external: true, name: "${N:-}"}}
configs: {site: {external: true, name: "${N:-}"}}
