services:
  base: {image: web, environment: [A=base, B=base], volumes: ["./uploads:/uploads"]}
