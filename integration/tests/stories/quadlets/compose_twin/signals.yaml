#? cat /log/signals; test $(pidof serve) != 1 && echo below an init
services:
  app:
    image: localhost/box
    restart: on-failure
    labels: [version=$VERSION]
    init: true
    stop_signal: SIGUSR1
    environment: {SIGNALS: /log/signals}
    volumes: [/log]
