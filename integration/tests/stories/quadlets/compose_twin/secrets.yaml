#? cat /run/secrets/key /run/secrets/renamed /settings /etc/inline
services:
  app:
    image: localhost/box
    restart: always
    labels: [version=$VERSION]
    user: "1000"
    secrets: [key, {source: password, target: renamed}]
    configs: [settings, {source: inline, target: /etc/inline}]
secrets:
  key: {file: key.txt}
  password: {environment: PASSWORD}
configs:
  settings: {file: conf/app.conf}
  inline: {content: "word=${WORD} version=$VERSION"}
