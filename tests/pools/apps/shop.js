// An application for each Node.js pool. The test writes database.js.
const http = require("node:http");
const { transaction, knex, dataSource } = require("./database.js");

const STATEMENTS = { GET: "SELECT count(*) FROM orders", POST: "INSERT INTO orders VALUES (DEFAULT)" };

function runInTransaction(sql) {
  if (knex) return knex.transaction((trx) => trx.raw(sql));
  if (dataSource) return dataSource.transaction((manager) => manager.query(sql));
  return transaction((client) => client.query(sql));
}

async function respond(request, response) {
  try {
    await runInTransaction(STATEMENTS[request.method]);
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
