# Templates for the application are no placeholders of swarmlet.
services:
  app:
    image: probe
    environment: {FORMAT: "{{.Name}} is {{ .State | upper }}", JINJA: "{{ user }}"}
    command: ["echo $$FORMAT, $$JINJA, '{{.ID}}'"]
