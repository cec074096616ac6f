# Docker Swarm's placeholders work. Other braces are literal, as in Compose.
services:
  a: {image: web, environment: {SLOT: "{{.Task.Slot}}", FORMAT: "{{json .}}", OPEN: "{{"}}
