services:
  base:
    build: {dockerfile_inline: FROM scratch}
  a:
    build:
      args: {ONE: one}
