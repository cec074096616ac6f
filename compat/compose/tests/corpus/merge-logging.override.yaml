services:
  a: {logging: {driver: journald, options: {tag: a}}}
  b: {logging: {options: {max-file: "2"}}}
