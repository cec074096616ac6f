# Two << in one mapping are an error, as in Compose since version 2.17.
x-one: &one {image: one}
x-other: &other {user: other}
services:
  a:
    <<: *one
    <<: *other
