services:
  a: {image: web}
