"""How the tool and the load generator both connect to MySQL and MariaDB."""
