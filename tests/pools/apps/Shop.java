// An application on HikariCP. The test writes database.properties.
import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariConfig;
import com.zaxxer.hikari.HikariDataSource;
import java.net.InetSocketAddress;
import java.sql.SQLException;
import java.util.Map;
import java.util.concurrent.Executors;

public class Shop {
    static final Map<String, String> STATEMENTS =
        Map.of("GET", "SELECT count(*) FROM orders", "POST", "INSERT INTO orders DEFAULT VALUES");

    public static void main(String[] arguments) throws Exception {
        var config = new HikariConfig("database.properties");
        config.setJdbcUrl("jdbc:postgresql://%s:%s/%s".formatted(
            System.getenv("DATABASE_HOST"), System.getenv("DATABASE_PORT"), System.getenv("DATABASE_NAME")));
        config.setUsername(System.getenv("DATABASE_USER"));
        config.setPassword(System.getenv("DATABASE_PASSWORD"));
        var pool = new HikariDataSource(config);

        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0])), 0);
        server.setExecutor(Executors.newCachedThreadPool());
        server.createContext("/", exchange -> {
            int status = 200;
            try (var connection = pool.getConnection(); var statement = connection.createStatement()) {
                statement.execute(STATEMENTS.get(exchange.getRequestMethod()));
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
