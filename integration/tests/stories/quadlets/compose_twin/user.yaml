# Known difference: podman gives a volume at a path that the image lacks to the user, Docker to root.
#? id -u; id -g; id -G | xargs -n1 | sort -u; echo $HOME; umask; get localhost
#? stat -c "%u:%g %a" /seeded; touch /seeded/a
services:
  app:
    image: localhost/box
    restart: always
    labels: [version=$VERSION]
    user: app
    group_add: ["99"]
    volumes: [seeded:/seeded]
volumes: {seeded: }
