#? get host.docker.internal:8080; get localhost:81
services:
  app:
    image: localhost/box
    restart: always
    labels: [version=$VERSION]
    environment: {PORT: 81}
    extra_hosts: ["host.docker.internal:host-gateway"]
  web:
    image: localhost/box
    ports: ["8080:80"]
