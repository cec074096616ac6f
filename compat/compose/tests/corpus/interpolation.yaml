# All forms; in Compose, also nested. A dollar sign that starts no variable stays.
services:
  a:
    image: "web:${TAG:-1.10}"
    environment:
      PLAIN: $OUTSIDE-suffix
      DEFAULT: "${UNSET-default} ${UNSET:-default}"
      NESTED: ${UNSET:-${ALSO_UNSET:-inner}}
      ALTERNATIVE: "<${OUTSIDE:+set}><${UNSET:+set}>"
      REQUIRED: ${OUTSIDE:?must be set}
      ESCAPED: "$$HOME $${HOME}"
      SHELL: $(date) $1
