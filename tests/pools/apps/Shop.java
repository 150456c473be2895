// The HTTP server of both applications on HikariCP.
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Map;
import java.util.concurrent.Executors;

class Shop {
    static final Map<String, String> STATEMENTS =
        Map.of("GET", "SELECT count(*) FROM orders", "POST", "INSERT INTO orders VALUES (DEFAULT)");

    interface Runner {
        void run(String sql) throws SQLException;
    }

    static boolean execute(Connection connection, String sql) throws SQLException {
        try (var statement = connection.createStatement()) {
            return statement.execute(sql);
        }
    }

    static void serve(String port, Runner runner) throws IOException, SQLException {
        runner.run(STATEMENTS.get("GET")); // starts the pool
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(port)), 0);
        server.setExecutor(Executors.newCachedThreadPool());
        server.createContext("/", exchange -> {
            int status = 200;
            try {
                runner.run(STATEMENTS.get(exchange.getRequestMethod()));
            } catch (SQLException error) {
                System.err.println(error);
                status = 500;
            }
            exchange.getRequestBody().readAllBytes();
            exchange.sendResponseHeaders(status, -1);
            exchange.close();
        });
        server.start();
    }
}
