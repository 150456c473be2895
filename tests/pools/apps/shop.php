<?php
// An application on Laravel's database layer. The test writes database.php.
require 'Illuminate/Database/autoload.php';

const STATEMENTS = ['GET' => 'SELECT count(*) FROM orders', 'POST' => 'INSERT INTO orders VALUES (DEFAULT)'];

http_response_code(500);
$capsule = new Illuminate\Database\Capsule\Manager();
$capsule->addConnection((require 'database.php')['connections']['pgsql']);
$capsule->getConnection()->transaction(fn ($db) => $db->statement(STATEMENTS[$_SERVER['REQUEST_METHOD']]));
http_response_code(200);
