# The smallest file: one replica in the network of the stack, restarted on failure only.
services:
  web:
    image: nginx
