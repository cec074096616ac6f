# Files without `services` are refused: the format of Compose 1.
web: {image: web}
db: {image: db}
