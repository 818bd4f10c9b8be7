#? for d in /named /anonymous /seeded; do echo x >>$d/count; grep -r . $d | sort; done; ls /www
services:
  app:
    image: localhost/box
    restart: unless-stopped
    labels: [version=$VERSION]
    volumes:
      - named:/named
      - /anonymous
      - seeded:/seeded
      - {type: volume, source: bare, target: /www, volume: {nocopy: true}}
volumes: {named: , seeded: , bare: }
