# <<: [*one, *other]: of two anchors, the first wins. Lists are replaced, not joined: b publishes port 81 only.
x-one: &one {image: one, ports: ["80:80"]}
x-other: &other {image: other, user: other}
services:
  a: {<<: [*one, *other]}
  b: {<<: *one, ports: ["81:80"]}
