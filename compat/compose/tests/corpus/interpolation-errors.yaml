# Refused: required variables, and forms that do not exist. All are reported at once.
services:
  a:
    image: ${UNSET:?name an image}
    user: ${UNSET?}
    hostname: "${OUTSIDE"
    working_dir: ${OUT SIDE}
