# Users by name and by number, further groups, and a working directory that the image lacks.
services:
  name: {image: probe, user: app, working_dir: /srv/new, command: ["id; echo $$HOME; pwd; stat -c '%u %a' ."]}
  number: {image: probe, user: "1234:50", group_add: [audio, "77"], command: ["id; echo $$HOME"]}
