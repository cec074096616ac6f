# A service answers `ping`, also from another host.
services:
  db: {image: probe, command: [serve db], deploy: {placement: {constraints: [node.hostname == host2]}}}
  far: {image: probe, command: [soon get db, ping -c 1 -W 5 db >/dev/null], deploy: {placement: {constraints: [node.hostname == host3]}}}
  near: {image: probe, command: [soon get db, ping -c 1 -W 5 db >/dev/null], deploy: {placement: {constraints: [node.hostname == host2]}}}
