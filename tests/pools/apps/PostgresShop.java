// An application on HikariCP and pgjdbc. The test writes database.java.
class PostgresShop {
    public static void main(String[] arguments) throws Exception {
        Shop.serve(arguments[0], sql -> {
            try (var connection = Database.POOL.getConnection()) {
                Shop.execute(connection, sql);
            }
        });
    }
}
