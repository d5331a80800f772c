import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Optional;
import java.util.Random;
import java.util.Scanner;
import redis.clients.jedis.Jedis;
import twofold.Cluster;

/** Batched reads from Java. See compare.py for the arguments and the output. */
final class Reads {
    record User(long id, String name, String email, long balance, int visits) {}

    interface Reader {
        /** Reads rows, and reports whether it found all. */
        boolean read(long[] keys) throws SQLException;
    }

    static Reader connect(String system, int port, int batch) throws SQLException {
        if (system.equals("twofold")) {
            var cluster = Cluster.connect("127.0.0.1:" + port);
            var users = cluster.table("bindings.users", User.class);
            return keys -> cluster.batch(Arrays.stream(keys).mapToObj(users::get).toList()).stream().allMatch(Optional::isPresent);
        }
        if (system.equals("redis")) {
            var pipeline = new Jedis("127.0.0.1", port).pipelined();
            String[] fields = {"name", "email", "balance", "visits"};
            return keys -> {
                var replies = Arrays.stream(keys).mapToObj(key -> pipeline.hmget("user:" + key, fields)).toList();
                pipeline.sync();
                return replies.stream().allMatch(reply -> reply.get().get(0) != null);
            };
        }
        var select = DriverManager.getConnection("jdbc:mysql://127.0.0.1:" + port + "/bindings?useSSL=false", "root", "")
                .prepareStatement("SELECT * FROM users WHERE id IN (?" + ",?".repeat(batch - 1) + ")");
        return keys -> {
            for (int at = 0; at < batch; at++) {
                select.setLong(at + 1, keys[at]);
            }
            var users = new ArrayList<User>(batch);
            try (var rows = select.executeQuery()) {
                while (rows.next()) {
                    users.add(new User(rows.getLong(1), rows.getString(2), rows.getString(3), rows.getLong(4), rows.getInt(5)));
                }
            }
            return users.size() == batch || users.size() == Arrays.stream(keys).distinct().count();
        };
    }

    public static void main(String[] arguments) throws SQLException {
        int rows = Integer.parseInt(arguments[2]);
        int batch = Integer.parseInt(arguments[3]);
        Reader reader = connect(arguments[0], Integer.parseInt(arguments[1]), batch);
        var random = new Random();
        for (var lines = new Scanner(System.in); lines.hasNextLine();) {
            double nanoseconds = 1e9 * Double.parseDouble(lines.nextLine());
            long start = System.nanoTime();
            long count = 0;
            for (; System.nanoTime() - start < nanoseconds; count += batch) {
                if (!reader.read(random.longs(batch, 0, rows).toArray())) {
                    throw new IllegalStateException("a row is missing");
                }
            }
            System.out.println(1e9 * count / (System.nanoTime() - start));
        }
    }
}
