name: site

services:
  web:
    image: nginx:1.29
    # swarmlet uploads a read-only folder to every host. After a change, deploy again.
    volumes: ["./html:/usr/share/nginx/html:ro"]
    ports:
      - published: 443
        target: 80
        x-tls: ${DOMAIN:?set DOMAIN to the name of your site}
    x-check-http: /
    deploy:
      # One task on each host, including hosts that join later.
      mode: global
