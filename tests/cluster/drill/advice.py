"""What the pages on drills tell a user to run. The tests in this folder run these texts.

tests/docs/test_drills_page.py checks that the pages have each of them.
"""

# The user is `app`, and its database is `shop`.
POSTGRES_PRIVILEGES = "GRANT USAGE, CREATE ON SCHEMA public TO app"
MYSQL_PRIVILEGES = "GRANT CREATE, DROP, INSERT, UPDATE, SELECT ON shop.* TO app"
MONGODB_PRIVILEGES = 'db.grantRolesToUser("app", [{role: "readWrite", db: "shop"}])'
VALKEY_PRIVILEGES = "ACL SETUSER app '(~quorumeter_drill_* +setbit +getrange +del +info)'"
VALKEY_WAIT_PRIVILEGES = "ACL SETUSER app +wait"
VALKEY_TRIGGER = "valkey-cli -e -h s1.example -p 26379 SENTINEL FAILOVER mymaster"

POSTGRES_OTHER_SCHEMA = "ALTER ROLE drill SET search_path = drills"
PGBOUNCER_LOGIN_RETRY = "server_login_retry = 1"
PATRONI_SWITCHOVER = "patronictl switchover --force"
REQUIREMENTS = "downtime<30s and lost=0"
KV_CRASH = "quorumeter node crash leader && quorumeter failover --to follower1 --yes"
