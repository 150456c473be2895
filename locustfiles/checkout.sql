-- The tables of checkout.py, for PostgreSQL, MySQL and MariaDB.

CREATE TABLE stock (
    id integer PRIMARY KEY,
    n bigint NOT NULL
);

CREATE TABLE orders (
    id serial PRIMARY KEY,
    item varchar(100) NOT NULL
);

INSERT INTO stock (id, n)
WITH RECURSIVE items (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM items WHERE id < 20)
SELECT id, 1000000000 FROM items;
