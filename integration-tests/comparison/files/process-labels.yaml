# Tools on the host read the labels of a container.
#
# after: docker ps --filter label=com.example.role=labelled --format '{{.Label "empty"}}|{{.Label "rule"}}'
services:
  app: {image: probe, labels: [com.example.role=labelled, empty, "rule=Host(`a.test`)"], deploy: {placement: {constraints: [node.hostname == host1]}}}
