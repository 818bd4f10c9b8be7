#? for d in /data /data/inner /machine; do echo x >>$d/count; cat $d/count; done
#? cat /conf/app.conf /etc/app.conf; touch /conf/new; stat -c "%u %a" /data /conf /etc/app.conf
services:
  app:
    image: localhost/box
    restart: always
    labels: [version=$VERSION]
    volumes:
      - ./data:/data
      - ./inner:/data/inner
      - ./conf:/conf:ro
      - ./conf/app.conf:/etc/app.conf:ro
      - /srv/missing:/machine
