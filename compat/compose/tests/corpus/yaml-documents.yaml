# Documents of one file are merged like files.
services: {a: {image: web}}
---
services: {a: {user: nginx}}
---
