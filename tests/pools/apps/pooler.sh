# Runs a command behind PgBouncer: pooler.sh RUNNER COMMAND. The test writes the settings in database.ini.
set -e
runner=$1
shift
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
"$runner" pgbouncer --user=nobody pgbouncer.ini & # it refuses to run as root
DATABASE_URL=postgresql://shop@127.0.0.1:$port/shop exec "$@"
