# A file, an inline text and a variable; without a target, a config is in the root directory.
services:
  a:
    image: web
    configs:
      - plain
      - {source: inline, target: /etc/inline.conf, uid: "103", gid: "103", mode: 0440}
      - source: variable
configs:
  plain: {file: ./files/plain.conf}
  inline:
    content: |
      level=$OUTSIDE
  variable: {environment: OUTSIDE}
