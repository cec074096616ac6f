# Named volumes belong to the stack, absolute paths to the host, and a path alone is an anonymous volume.
services:
  a: {image: web, volumes: ["data:/data", "/srv/web:/srv:ro", /cache, "~/home:/home:rw", "/x:/x:ro,z"]}
volumes: {data: }
