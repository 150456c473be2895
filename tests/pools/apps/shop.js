// An application on node-postgres. The test writes database.js.
const http = require("node:http");
const { transaction } = require("./database.js");

const STATEMENTS = { GET: "SELECT count(*) FROM orders", POST: "INSERT INTO orders DEFAULT VALUES" };

async function respond(request, response) {
  try {
    await transaction((client) => client.query(STATEMENTS[request.method]));
  } catch (error) {
    console.error(error.message);
    response.statusCode = 500;
  }
  response.end();
}

http.createServer(respond).listen(Number(process.argv[2]), "127.0.0.1");
