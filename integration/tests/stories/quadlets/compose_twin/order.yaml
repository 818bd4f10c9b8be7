#? head -n 3 /log/starts; grep -c db /log/starts
services:
  app:
    image: localhost/box
    restart: always
    labels: [version=$VERSION]
    command: sh -c 'echo app >>/log/starts; exec serve'
    volumes: [log:/log]
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    image: localhost/box
    command: sh -c 'sleep 1; echo migrate >>/log/starts'
    volumes: [log:/log]
    depends_on: {db: {condition: service_healthy}}
  db:
    image: localhost/box
    command: sh -c 'sleep 2; echo db >>/log/starts; exec serve'
    volumes: [log:/log]
    healthcheck: {test: "wget -qO- http://127.0.0.1/", interval: 2s, retries: 30}
volumes: {log: }
