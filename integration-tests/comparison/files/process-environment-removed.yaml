# A variable without a value removes that of the image.
services:
  app: {image: probe, environment: [OF_IMAGE], command: ["echo $${OF_IMAGE-removed}"]}
