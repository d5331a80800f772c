import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;

/** Runs each line of its input on one connection to a URL, or replaces that for an empty line. Prints a value or an SQLSTATE. */
public class SqlFailover {
    public static void main(String[] arguments) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        Connection connection = DriverManager.getConnection(arguments[0], "app", "secret");
        for (String line; (line = input.readLine()) != null; ) {
            if (line.isEmpty()) {
                connection.close();
                connection = DriverManager.getConnection(arguments[0], "app", "secret");
                System.out.println();
                continue;
            }
            try (Statement statement = connection.createStatement()) {
                ResultSet rows = statement.execute(line) ? statement.getResultSet() : null;
                System.out.println(rows != null && rows.next() ? rows.getString(1) : "");
            } catch (SQLException error) {
                System.out.println("error " + error.getSQLState() + " " + error.getMessage().replace('\n', ' '));
            }
        }
    }
}
