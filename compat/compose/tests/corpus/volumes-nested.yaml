# Paths within each other share a volume. A single file is writable, and `:rw` keeps its changes for each replica.
services:
  library: {image: web, volumes: ["./media:/m"]}
  import: {image: web, volumes: ["./media/in:/in", "./files/plain.conf:/plain.conf"]}
  users: {image: web, scale: 2, volumes: ["./files/key.txt:/key.txt:rw"]}
