# Runs MariaDB, and a client that keeps the sum of two tables equal.
set -eu
options="--no-defaults --user=root --datadir=$STATE_DIRECTORY --innodb-log-file-size=16M"
test -d "$STATE_DIRECTORY/mysql" || mariadb-install-db $options --skip-name-resolve >/dev/null
mariadbd $options --skip-networking --socket="$MYSQL_UNIX_PORT" &
until mariadb --no-defaults -e 'CREATE DATABASE IF NOT EXISTS bank' 2>/dev/null; do sleep 0.2; done
{
    echo 'CREATE TABLE IF NOT EXISTS entries (id SERIAL, amount INT, KEY (amount));'
    echo 'CREATE TABLE IF NOT EXISTS total AS SELECT 0 AS amount;'
    yes 'BEGIN; SET @amount = FLOOR(RAND() * 100); INSERT INTO entries (amount) VALUES (@amount);
         UPDATE total SET amount = amount + @amount; COMMIT; DO SLEEP(0.02);'
} | mariadb --no-defaults bank
