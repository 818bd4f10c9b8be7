#? tr '\0' '|' </proc/1/cmdline; pwd
services:
  app:
    image: localhost/box
    restart: always
    labels: [version=$VERSION]
    entrypoint: [serve, "first word"]
    command: a "b c" '' ';' $$HOME 100% "x\"y" ${WORD} ${PASSWORD} ü
    working_dir: /not/in/image
    # as the note of convert advises
    volumes: [/not/in/image]
