#? cat /log/starts
services:
  app:
    image: localhost/box
    restart: always
    labels: [version=$VERSION]
    command: sh -c 'echo start >>/log/starts; mkdir /log/crashed && exit 1; exec serve'
    volumes: [/log]
