name: staging

x-site: &site
  published: 443
  target: 80
  x-tls: ${DOMAIN:?set DOMAIN to the name of your site}
  x-basic-auth: users

# Replace the images and configs with your own applications.
services:
  frontend:
    image: nginx:1.29
    configs: [{source: frontend, target: /usr/share/nginx/html/index.html}]
    ports:
      - <<: *site

  api:
    image: nginx:1.29
    configs: [{source: api, target: /usr/share/nginx/html/index.html}]
    ports:
      # The task gets /api/orders as /orders.
      - {<<: *site, x-path: /api, x-strip-path: true}

configs:
  frontend: {content: the front end}
  api: {content: the API}

secrets:
  # One line USER:PASSWORD for each user.
  users: {file: ./users.txt}
