#? for name in app db store linked own-name db-host; do get $name; done
#? hostname; awk '/elsewhere/ {print $1}' /etc/hosts; { timeout 3 wget -qO- http://hidden/ | wc -l; } 2>/dev/null
services:
  app:
    image: localhost/box
    restart: always
    labels: [version=$VERSION]
    hostname: front
    links: ["db:linked"]
    extra_hosts: ["elsewhere:192.0.2.1"]
  db:
    image: localhost/box
    container_name: own-name
    hostname: db-host
    networks: {default: {aliases: [store]}, back: }
  hidden:
    image: localhost/box
    networks: [back]
networks: {back: {internal: true}}
