# A required variable must have a value even if the second file replaces the key.
services:
  a: {image: "${UNSET:?name an image}"}
