# A directory and its subdirectory have the same data.
services:
  writer: {image: probe, volumes: ["./media/in:/in"], command: [echo song >/in/file, soon cat /in/answer]}
  reader: {image: probe, volumes: ["./media:/m"], command: [soon grep song /m/in/file, echo thanks >/m/in/new && mv /m/in/new /m/in/answer]}
