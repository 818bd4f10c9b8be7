#? grep -E 'CapEff|NoNewPrivs' /proc/1/status; grep 'open files' /proc/1/limits
#? cat /proc/sys/net/core/somaxconn
services:
  app:
    image: localhost/box
    restart: always
    labels: [version=$VERSION]
    cap_drop: [ALL]
    cap_add: [CHOWN, NET_RAW]
    security_opt: ["no-new-privileges:true"]
    ulimits: {nofile: {soft: 500, hard: 600}}
    sysctls: {net.core.somaxconn: 777}
