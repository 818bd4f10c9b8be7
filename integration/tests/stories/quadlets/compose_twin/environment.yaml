#? env | grep ^T_ | sort; echo "$T_LINES" "$HOME" "$TERM"
services:
  app:
    image: localhost/box
    restart: always
    labels: [version=$VERSION]
    env_file: app.env
    environment:
      T_BOTH: service
      T_EMPTY: ""
      T_UNSET:
      T_NUMBER: 1.50
      T_QUOTES: a "b" 'c' \d $$e 5% %i ü
      T_LINES: "one\ntwo"
      T_DEFAULT: ${MISSING:-${WORD}}
      T_PASSWORD: $PASSWORD
      T_VERSION: $VERSION
