# Runs a command behind PgBouncer. The test writes the settings in database.ini.
set -e
port=$(python -c 'from orchestration.system.network import free_ports; print(*free_ports(1))')
cat >pgbouncer.ini <<END
[databases]
shop = host=$DATABASE_HOST port=$DATABASE_PORT dbname=$DATABASE_NAME user=$DATABASE_USER password=$DATABASE_PASSWORD
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = $port
unix_socket_dir =
auth_type = any
pool_mode = transaction
$(cat database.ini)
END
[ "$(id -u)" != 0 ] || account=--user=nobody # PgBouncer refuses to run as root
PATH=$PATH:/usr/sbin pgbouncer $account pgbouncer.ini &
DATABASE_URL=postgresql://shop@127.0.0.1:$port/shop exec "$@"
