#? id -u; id -g; id -G | xargs -n1 | sort -u; echo $HOME; umask; get localhost
#? stat -c "%u:%g %a" /seeded /fresh; touch /seeded/a /fresh/a
services:
  app:
    image: localhost/box
    restart: always
    labels: [version=$VERSION]
    user: app
    group_add: ["99"]
    volumes: [seeded:/seeded, fresh:/fresh]
volumes: {seeded: , fresh: }
