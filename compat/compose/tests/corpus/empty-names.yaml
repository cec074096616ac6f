services:
  a: {image: i, volumes: ["data:/data"], networks: [back], secrets: [key], configs: [site]}
volumes: {data: {name: "${N:-}"}}
networks: {back: {name: "${N:-}"}}
secrets: {key: {content: x, name: "${N:-}"}}
configs: {site: {content: x, name: "${N:-}"}}
