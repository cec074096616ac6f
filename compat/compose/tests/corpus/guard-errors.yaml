# A mistake in a guard must not leave a site open.
services:
  empty:
    image: nginx
    ports:
      - {published: 81, target: 80, x-allow: []}
      - {published: 82, target: 80, x-allow: }
      - {published: 83, target: 80, x-basic-auth: }
      - {published: 84, target: 80, x-basic-auth: "ann:password"}
      - {published: 85, target: 80, x-basic-auth: missing}
      - {published: 5432, target: 5432, x-allow: 10.0.0.0/8}
  replaced:
    image: nginx
    ports:
      - {published: 86, target: 80, x-path: /, x-allow: 10.0.0.0/8}
      - {published: 86, target: 80, x-path: /}
  site:
    image: nginx
    ports: [{published: 80, target: 80, x-host: a.test}]
  admin:
    image: nginx
    ports: [{published: 80, target: 80, x-host: a.test, x-path: /admin, x-allow: 10.0.0.0/8}]
