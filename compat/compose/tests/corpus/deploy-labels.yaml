# Labels below `deploy` belong to the service, the others to its containers; both forms.
services:
  a:
    image: web
    labels: [plain, "on=container"]
    deploy: {labels: {on: service, number: 1.10, flag: yes}}
