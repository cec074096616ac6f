services:
  a: {volumes: ["two:/data:ro"], secrets: [{source: key, mode: 0400}]}
