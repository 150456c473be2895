// An application for each Node.js pool. The test writes database.js.
const http = require("node:http");
const { transaction, knex, dataSource, db } = require("./database.js");

const STATEMENTS = { GET: "SELECT count(*) FROM orders", POST: "INSERT INTO orders VALUES (DEFAULT)" };

function runInTransaction(sql) {
  if (knex) return knex.transaction((trx) => trx.raw(sql));
  if (dataSource) return dataSource.transaction((manager) => manager.query(sql));
  return transaction((client) => client.query(sql));
}

// Prisma releases connections differently within a transaction and outside one, so this uses both ways.
function runOnPrisma(method) {
  if (method === "GET") return db.orm.public.Order.first();
  return db.transaction((tx) => tx.orm.public.Order.create({}));
}

async function respond(request, response) {
  try {
    await (db ? runOnPrisma(request.method) : runInTransaction(STATEMENTS[request.method]));
  } catch (error) {
    console.error(error.message);
    response.statusCode = 500;
  }
  response.end();
}

async function main() {
  await dataSource?.initialize();
  http.createServer(respond).listen(Number(process.argv[2]), "127.0.0.1");
}

main();
