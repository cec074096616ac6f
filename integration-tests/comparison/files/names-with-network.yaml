# A name with that of the network, and names with capitals and underscores.
services:
  My_db: {image: probe, command: [serve db]}
  web: {image: probe, command: [soon get My_db, get my_db, get My_db.names-with-network_default]}
