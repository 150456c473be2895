// An application on HikariCP and MariaDB Connector/J. The test writes database.java.
class MariadbShop {
    public static void main(String[] arguments) throws Exception {
        Shop.serve(arguments[0], sql -> Database.withConnection(connection -> Shop.execute(connection, sql)));
    }
}
