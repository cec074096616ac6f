# Each form of `x-backup` becomes labels of the service.
services:
  a: {image: web, volumes: ["files:/a", "none:/b", "pair:/c", "both:/d", "half:/e"]}
volumes:
  files: {x-backup: true}
  none: {x-backup: false}
  pair: {x-backup: postgres}
  both: {x-backup: {dump: cat /d/rows, load: cat >/d/rows}}
  half: {x-backup: {dump: cat /e/rows}}
