# Both services have A from the anchor; b changes B. The anchor's own extension field has no effect, which is a warning.
x-common: &common
  image: web
  environment: &variables {A: "1", B: "1"}
services:
  a: {<<: *common}
  b:
    <<: *common
    environment: {<<: *variables, B: "2"}
