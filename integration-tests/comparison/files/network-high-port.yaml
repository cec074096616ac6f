# A high port is open as soon as a low one is.
services:
  api: {image: probe, command: [serve grpc 50051, serve http], deploy: {placement: {constraints: [node.hostname == host1]}}}
  far: {image: probe, command: [soon get api, "get api:50051"], deploy: {placement: {constraints: [node.hostname == host2]}}}
  near: {image: probe, command: [soon get api, "get api:50051"], deploy: {placement: {constraints: [node.hostname == host1]}}}
