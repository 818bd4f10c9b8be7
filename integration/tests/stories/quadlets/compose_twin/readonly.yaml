# Known difference, which convert notes: podman keeps /run and /tmp writable.
#? for d in / /seeded /sized /dev/shm; do echo x >>$d/count && cat $d/count; done
#? ls /seeded; stat -c %a /seeded; df -k /sized /dev/shm | awk '{print $2}'
services:
  app:
    image: localhost/box
    restart: always
    labels: [version=$VERSION]
    read_only: true
    shm_size: 8m
    tmpfs: [/seeded, "/sized:size=1m"]
