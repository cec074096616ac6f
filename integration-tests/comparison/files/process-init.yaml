# An init process, and a terminal.
services:
  init: {image: probe, init: true, command: [cat /proc/1/comm]}
  terminal: {image: probe, tty: true, stdin_open: true, command: ["readlink /proc/1/fd/0; echo $$TERM"]}
