services:
  a: {ports: !reset [], command: !reset null, environment: {B: !reset null}}
  b:
    ports: !override
      - "82:80"
    environment: !override {B: "2"}
