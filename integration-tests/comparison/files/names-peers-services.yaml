# Two services become healthy only after each has reached the other by its name.
x-peer: &peer {image: probe, healthcheck: {test: test -e /tmp/ready, interval: 1s, retries: 60}}
services:
  one: {<<: *peer, command: [serve one, soon get two && touch /tmp/ready], deploy: {placement: {constraints: [node.hostname == host1]}}}
  two: {<<: *peer, command: [serve two, soon get one && touch /tmp/ready], deploy: {placement: {constraints: [node.hostname == host2]}}}
