# Refused: a volume that nobody defines, a path without ./, a relative target.
services:
  a: {image: web, volumes: ["missing:/a", "conf/web.conf:/b", "data:c", "a:b:c:d"]}
volumes: {data: }
