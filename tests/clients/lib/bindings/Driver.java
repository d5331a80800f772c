import java.io.*;
import java.math.*;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.*;
import java.time.temporal.ChronoUnit;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Supplier;
import java.util.stream.*;
import twofold.*;

/** Runs the commands of scenarios.py with the Java binding. With the argument "futures", it uses those. */
final class Driver {
    record Account(int id, long balance) {}

    record Entry(long id, @Column("source") int from, short target) {}

    enum Size { SMALL, LARGE }

    record Item(int id, boolean inStock, Size size, float weight, LocalTime opens, Integer rating) {}

    static final List<String> COMPARISONS = List.of("=", "!=", "<", "<=", ">", ">=");
    static boolean isAsync;
    static Iterator<String> words;
    static Cluster cluster;
    static Table<Map<String, Object>> table;
    static Transaction transaction;

    static String word() {
        return words.next();
    }

    static int number() {
        return Integer.parseInt(word());
    }

    static <T> List<T> many(Supplier<T> item) {
        return Stream.generate(item).limit(number()).toList();
    }

    static Object value() {
        String word = word();
        String text = word.substring(2);
        Supplier<Duration> span = () -> Duration.of(Long.parseLong(text), ChronoUnit.MICROS);
        return switch (word.charAt(0)) {
            case 'n' -> null;
            case 'i' -> text.length() < 19 ? Long.valueOf(text) : new BigInteger(text);
            case 'f' -> Double.valueOf(text);
            case 's' -> text;
            case 'b' -> HexFormat.of().parseHex(text);
            case 'd' -> new BigDecimal(text);
            case 'D' -> LocalDate.EPOCH.plusDays(Long.parseLong(text));
            case 'T' -> LocalDate.EPOCH.atStartOfDay().plus(span.get());
            case 'Z' -> Instant.EPOCH.plus(span.get());
            case 't' -> span.get();
            default -> new Object();
        };
    }

    static String showValue(Object value) {
        return switch (value == null ? "" : value.getClass().getSimpleName()) {
            case "" -> "n:";
            case "Long", "BigInteger" -> "i:" + value;
            case "Double" -> "f:" + value;
            case "byte[]" -> "b:" + HexFormat.of().formatHex((byte[]) value);
            case "BigDecimal" -> "d:" + ((BigDecimal) value).toPlainString();
            case "LocalDate" -> "D:" + ((LocalDate) value).toEpochDay();
            case "LocalDateTime" -> "T" + showValue(((LocalDateTime) value).toInstant(ZoneOffset.UTC)).substring(1);
            case "Instant" -> "Z" + showValue(Duration.between(Instant.EPOCH, (Instant) value)).substring(1);
            case "Duration" -> "t:" + ((Duration) value).dividedBy(Duration.ofNanos(1000));
            default -> "s:" + value;
        };
    }

    static String show(Object result) {
        if (result instanceof TwofoldException error) {
            String token = error instanceof UnknownOutcomeException unknown ? HexFormat.of().formatHex(unknown.token()) : "";
            String kind = error.getClass().getSimpleName().replace("Exception", "");
            return "!%s %d %s %s".formatted(kind, error.code(), token, error.getMessage());
        } else if (result instanceof Cluster.Outcome<?> outcome) {
            return show(outcome.error().isPresent() ? outcome.error() : outcome.row());
        } else if (result instanceof Optional<?> row) {
            return row.map(Driver::show).orElse("-");
        } else if (result instanceof Map<?, ?> row) {
            return row.values().stream().map(Driver::showValue).collect(Collectors.joining("|"));
        }
        return result.toString();
    }

    static Comparison comparison(String symbol) {
        return Comparison.values()[COMPARISONS.indexOf(symbol)];
    }

    static Operation<Map<String, Object>> operation() {
        String kind = word();
        Object[] key = many(Driver::value).toArray();
        if (kind.equals("insert") || kind.equals("put")) {
            var row = new HashMap<String, Object>();
            many(() -> row.put(List.of(word(), word()).get(0), value()));
            return kind.equals("put") ? table.put(row) : table.insert(row);
        }
        var operation = switch (kind) {
            case "get" -> table.get(key);
            case "get_for_share" -> table.get(key).forShare();
            case "get_for_update" -> table.get(key).forUpdate();
            case "update" -> table.update(key);
            case "update_returning" -> table.update(key).returning();
            default -> table.delete(key);
        };
        for (int left = number(); left > 0; left--) {
            String column = word();
            String role = word();
            operation = switch (role) {
                case "set" -> operation.set(column, value());
                case "add" -> operation.add(column, value());
                default -> operation.where(column, comparison(role), value());
            };
        }
        return operation;
    }

    static List<?> scan() {
        var scan = table.scan().index(word(), many(Driver::value).toArray());
        Optional.ofNullable(value()).ifPresent(scan::start);
        Optional.ofNullable(value()).ifPresent(scan::end);
        if (number() == 1) {
            scan.descending();
        }
        Optional.of(number()).filter(limit -> limit > 0).ifPresent(scan::limit);
        many(() -> scan.where(word(), comparison(word()), value()));
        return isAsync ? scan.listAsync().join() : scan.stream().toList();
    }

    static void transact(java.util.function.Function<Transaction, Operation<?>> untilLast) {
        if (isAsync) {
            cluster.transactAsync(open -> open.runAsync(untilLast.apply(open)).thenApply(row -> 0)).join();
        } else {
            cluster.transact(open -> open.run(untilLast.apply(open)));
        }
    }

    static String transfers(int first) {
        var accounts = cluster.table("app.accounts", Account.class);
        var ledger = cluster.table("app.ledger", Entry.class);
        int[] counts = {0, 0};
        for (; cluster.run(ledger.get(-1)).isEmpty(); counts[0]++) {
            transact(open -> {
                counts[1]++;
                int[] ids = new Random().ints(0, 40).distinct().limit(2).toArray();
                for (int id : ids) {
                    Account account = open.run(accounts.get(id).forUpdate()).orElseThrow();
                    open.run(accounts.put(new Account(id, account.balance() + (id == ids[0] ? -1 : 1))));
                }
                return ledger.insert(new Entry(first + counts[0], ids[0], (short) ids[1]));
            });
        }
        return counts[0] + " " + counts[1];
    }

    static <T> List<T> join(Stream<CompletableFuture<T>> futures) {
        return futures.toList().stream().map(CompletableFuture::join).toList();
    }

    /** Copies a row to the next id, through a record. */
    static Object copy(int id) {
        var items = cluster.table("app.items", Item.class);
        try {
            Item item = cluster.run(items.get(id)).orElseThrow();
            cluster.run(items.put(new Item(id + 1, item.inStock, item.size, item.weight, item.opens, item.rating)));
            return item;
        } catch (ClassCastException error) {
            return error.getMessage();
        }
    }

    static List<?> run(String command) {
        Session session = command.equals("execute") ? transaction : cluster;
        Supplier<List<Operation<Map<String, Object>>>> given = () -> many(Driver::operation);
        return switch (command) {
            case "batch", "execute" -> isAsync ? session.batchAsync(given.get()).join() : session.batch(given.get());
            case "batch_settled" -> cluster.batchSettled(given.get());
            case "atomic" -> isAsync ? cluster.atomicAsync(given.get()).join() : cluster.atomic(given.get());
            case "scan" -> scan();
            case "concurrent" -> join(IntStream.range(0, number()).mapToObj(key -> cluster.runAsync(table.get(key))));
            case "transfers" -> join(many(Driver::number).stream()
                    .map(first -> CompletableFuture.supplyAsync(() -> transfers(first), task -> new Thread(task).start())));
            case "status" -> List.of(cluster.status(HexFormat.of().parseHex(word())).name().toLowerCase(Locale.ROOT));
            case "copy" -> List.of(copy(number()));
            default -> {
                perform(command);
                yield List.of();
            }
        };
    }

    static void perform(String command) {
        switch (command) {
            case "connect" -> {
                var options = new Options().durability(Options.Durability.DISK);
                var address = word();
                options.tls(Path.of(word())).timeout(Duration.ofMillis(number())).skipTriggers(number() == 1);
                cluster = Cluster.connect(address, options);
            }
            case "table" -> table = cluster.table(word(), many(Driver::word).toArray(String[]::new));
            case "begin" -> transaction = cluster.begin(Transaction.Isolation.values()[number()]);
            case "commit" -> transaction.commit();
            case "rollback" -> transaction.rollback();
            case "transact" -> {
                var operations = many(Driver::operation);
                transact(open -> {
                    operations.subList(0, operations.size() - 1).forEach(open::run);
                    return operations.get(operations.size() - 1);
                });
            }
            default -> cluster.close();
        }
    }

    public static void main(String[] arguments) {
        isAsync = arguments.length > 0;
        var out = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8)).lines().forEach(line -> {
            words = List.of(line.split("\t", -1)).iterator();
            try {
                out.println(run(word()).stream().map(Driver::show).collect(Collectors.joining("\t")));
            } catch (TwofoldException | CompletionException error) {
                out.println(show(error instanceof CompletionException ? error.getCause() : error));
            }
        });
    }
}
