# Other engines as containers. Each profile starts a primary with two replicas, or three members.
#
#   docker compose -p engines -f docker-compose.engines.yml --profile valkey up
#
# PostgreSQL and MariaDB read their passwords from POSTGRES_PASSWORD and MARIADB_PASSWORD, and do
# not start without one. This file does not use Compose's ":?" check, which would require the
# passwords of all profiles. The other engines have no password. All ports are published only on
# the host's loopback address.

x-node: &node
  stop_grace_period: 5s
  restart: "no"

x-valkey: &valkey
  <<: *node
  image: valkey/valkey:8
  profiles: [valkey]

x-redis: &redis
  <<: *node
  image: redis:7.2
  profiles: [redis]

x-postgres: &postgres
  <<: *node
  image: postgres:17
  profiles: [postgres]

# A standby copies the primary's files when it first starts, and then replicates from it.
x-postgres-standby: &postgres-standby
  <<: *postgres
  depends_on: {postgres: {condition: service_healthy}}
  user: postgres
  command:
    - bash
    - -ec
    - |
      chmod 0700 "$$PGDATA"
      test -s "$$PGDATA/PG_VERSION" || pg_basebackup --pgdata="$$PGDATA" --write-recovery-conf
      exec postgres

x-standby-environment: &standby-environment
  PGHOST: postgres
  PGUSER: quorumeter
  PGPASSWORD: ${POSTGRES_PASSWORD:-}

x-etcd: &etcd
  <<: *node
  image: quay.io/coreos/etcd:v3.5.21
  profiles: [etcd]

x-etcd-environment: &etcd-environment
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380

x-nats: &nats
  <<: *node
  image: nats:2.11
  profiles: [nats]

x-mariadb: &mariadb
  <<: *node
  image: mariadb:10.11
  profiles: [mariadb]

x-mariadb-environment: &mariadb-environment
  MARIADB_ROOT_PASSWORD: ${MARIADB_PASSWORD:-}
  MARIADB_REPLICATION_USER: replica
  MARIADB_REPLICATION_PASSWORD: ${MARIADB_PASSWORD:-}

services:
  # Replicas announce their published address, because clients discover them through the primary.
  # Snapshots (save) would disturb a measurement.
  valkey:
    <<: *valkey
    command: valkey-server --save ""
    ports: ["127.0.0.1:6379:6379"]

  valkey-replica1:
    <<: *valkey
    command: >-
      valkey-server --save "" --replicaof valkey 6379
      --replica-announce-ip 127.0.0.1 --replica-announce-port 6380
    ports: ["127.0.0.1:6380:6379"]

  valkey-replica2:
    <<: *valkey
    command: >-
      valkey-server --save "" --replicaof valkey 6379
      --replica-announce-ip 127.0.0.1 --replica-announce-port 6381
    ports: ["127.0.0.1:6381:6379"]

  redis:
    <<: *redis
    command: redis-server --save ""
    ports: ["127.0.0.1:6382:6379"]

  redis-replica1:
    <<: *redis
    command: >-
      redis-server --save "" --replicaof redis 6379
      --replica-announce-ip 127.0.0.1 --replica-announce-port 6383
    ports: ["127.0.0.1:6383:6379"]

  redis-replica2:
    <<: *redis
    command: >-
      redis-server --save "" --replicaof redis 6379
      --replica-announce-ip 127.0.0.1 --replica-announce-port 6384
    ports: ["127.0.0.1:6384:6379"]

  postgres:
    <<: *postgres
    environment:
      POSTGRES_USER: quorumeter
      POSTGRES_DB: postgres
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:-}
      # The image writes this behind "host all all all", which does not let standbys in; the second
      # line does.
      POSTGRES_HOST_AUTH_METHOD: "scram-sha-256\nhost replication all all scram-sha-256"
    healthcheck:
      # Over TCP: the server that the image starts to prepare the first one has only a socket.
      test: [CMD, pg_isready, --host=127.0.0.1, --username=quorumeter, --dbname=postgres]
      interval: 1s
      retries: 60
    ports: ["127.0.0.1:5432:5432"]

  postgres-standby1:
    <<: *postgres-standby
    environment: {<<: *standby-environment, PGAPPNAME: follower1}
    ports: ["127.0.0.1:5433:5432"]

  postgres-standby2:
    <<: *postgres-standby
    environment: {<<: *standby-environment, PGAPPNAME: follower2}
    ports: ["127.0.0.1:5434:5432"]

  etcd1:
    <<: *etcd
    environment:
      <<: *etcd-environment
      ETCD_NAME: etcd1
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd1:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://127.0.0.1:2379
    ports: ["127.0.0.1:2379:2379"]

  etcd2:
    <<: *etcd
    environment:
      <<: *etcd-environment
      ETCD_NAME: etcd2
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd2:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://127.0.0.1:2389
    ports: ["127.0.0.1:2389:2379"]

  etcd3:
    <<: *etcd
    environment:
      <<: *etcd-environment
      ETCD_NAME: etcd3
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd3:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://127.0.0.1:2399
    ports: ["127.0.0.1:2399:2379"]

  nats1:
    <<: *nats
    command: >-
      --name member1 --jetstream --store_dir /data --cluster_name quorumeter
      --cluster nats://0.0.0.0:6222 --routes nats://nats2:6222,nats://nats3:6222
    ports: ["127.0.0.1:4222:4222"]

  nats2:
    <<: *nats
    command: >-
      --name member2 --jetstream --store_dir /data --cluster_name quorumeter
      --cluster nats://0.0.0.0:6222 --routes nats://nats1:6222,nats://nats3:6222
    ports: ["127.0.0.1:4223:4222"]

  nats3:
    <<: *nats
    command: >-
      --name member3 --jetstream --store_dir /data --cluster_name quorumeter
      --cluster nats://0.0.0.0:6222 --routes nats://nats1:6222,nats://nats2:6222
    ports: ["127.0.0.1:4224:4222"]

  mariadb:
    <<: *mariadb
    command: --server-id=1 --log-bin=binlog --rpl-semi-sync-slave-enabled
    environment: *mariadb-environment
    ports: ["127.0.0.1:3306:3306"]

  mariadb-replica1:
    <<: *mariadb
    command: --server-id=2 --log-bin=binlog --log-slave-updates --rpl-semi-sync-slave-enabled
    environment: {<<: *mariadb-environment, MARIADB_MASTER_HOST: mariadb}
    ports: ["127.0.0.1:3307:3306"]

  mariadb-replica2:
    <<: *mariadb
    command: --server-id=3 --log-bin=binlog --log-slave-updates --rpl-semi-sync-slave-enabled
    environment: {<<: *mariadb-environment, MARIADB_MASTER_HOST: mariadb}
    ports: ["127.0.0.1:3308:3306"]
