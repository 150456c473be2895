"""How the tool and the load generator both connect to each database. No gevent."""
