# One path or several, with options in both forms.
services:
  a: {image: web, tmpfs: /run}
  b: {image: web, tmpfs: [/run, "/tmp:size=64m,mode=1777"]}
  c: {image: web, volumes: [{type: tmpfs, target: /tmp, tmpfs: {size: 64m}}]}
