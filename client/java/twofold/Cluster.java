package twofold;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;

/** A connection to a Twofold cluster, which threads can share. */
public final class Cluster extends Session {
    /** The outcome of a commit. Ask again while it is pending. */
    public enum Status { COMMITTED, ABORTED, PENDING, FORGOTTEN }

    /** The result of one operation in {@link #batchSettled}. */
    public record Outcome<T>(Optional<T> row, Optional<TwofoldException> error) {}

    private Cluster(long handle) {
        super(handle, Mode.INDEPENDENT);
    }

    /** Connects to management nodes: "host" or "host:port", separated by commas. */
    public static Cluster connect(String addresses) {
        return connect(addresses, new Options());
    }

    /** See {@link #connect(String)}. */
    public static Cluster connect(String addresses, Options options) {
        return new Cluster(options.request(addresses).call().integer());
    }

    /** Opens "database.table" with maps as rows. Reads return these columns, or those of SELECT *. */
    public Table<Map<String, Object>> table(String name, String... columns) {
        return new Table<>(this, name, List.of(columns), Mapping.MAPS);
    }

    /** Opens "database.table" with records as rows; see {@link Column}. A row that does not fit throws ClassCastException. */
    public <T extends Record> Table<T> table(String name, Class<T> type) {
        var mapping = new RecordMapping<>(type);
        return new Table<>(this, name, mapping.columns(table(name).columns().keySet()), mapping);
    }

    /** Like {@link #batch}, but an operation that fails has its error in the list. */
    public <T> List<Outcome<T>> batchSettled(List<? extends Operation<? extends T>> operations) {
        Reply reply = request(Mode.INDEPENDENT, operations).call();
        var outcomes = new ArrayList<Outcome<T>>(reply.count());
        for (Operation<? extends T> operation : operations) {
            try {
                outcomes.add(new Outcome<>(reply.result(operation.table), Optional.empty()));
            } catch (TwofoldException error) {
                outcomes.add(new Outcome<>(Optional.empty(), Optional.of(error)));
            }
        }
        return outcomes;
    }

    /** Runs all operations or none, in one round trip. */
    public <T> List<Optional<T>> atomic(List<? extends Operation<? extends T>> operations) {
        return execute(Mode.ATOMIC, operations);
    }

    /** See {@link #atomic}. */
    public <T> CompletableFuture<List<Optional<T>>> atomicAsync(List<? extends Operation<? extends T>> operations) {
        return executeAsync(Mode.ATOMIC, operations);
    }

    /** Begins a READ COMMITTED transaction. */
    public Transaction begin() {
        return begin(Transaction.Isolation.READ_COMMITTED);
    }

    /** Begins a transaction. */
    public Transaction begin(Transaction.Isolation isolation) {
        return new Transaction(request(Request.Command.BEGIN).choice(isolation).call().integer());
    }

    /** Calls the body and commits. After a {@link RetryableException}, it repeats both until the connection's timeout. */
    public <T> T transact(Function<Transaction, T> body) {
        return transact(Transaction.Isolation.READ_COMMITTED, body);
    }

    /** See {@link #transact(Function)}. */
    public <T> T transact(Transaction.Isolation isolation, Function<Transaction, T> body) {
        Transaction next = begin(isolation);
        while (true) {
            Transaction transaction = next;
            try {
                T result = body.apply(transaction);
                if (!transaction.hasEnded) {
                    transaction.commit();
                }
                return result;
            } catch (RuntimeException error) {
                next = retry(transaction, error).orElseThrow(() -> error);
            } finally {
                transaction.close();
            }
        }
    }

    /** See {@link #transact(Function)}. */
    public <T> CompletableFuture<T> transactAsync(Function<Transaction, CompletionStage<T>> body) {
        return transactAsync(Transaction.Isolation.READ_COMMITTED, body);
    }

    /** See {@link #transact(Function)}. */
    public <T> CompletableFuture<T> transactAsync(Transaction.Isolation isolation, Function<Transaction, CompletionStage<T>> body) {
        return attempt(() -> repeat(begin(isolation), body));
    }

    private static <T> CompletableFuture<T> repeat(Transaction transaction, Function<Transaction, CompletionStage<T>> body) {
        Function<T, CompletionStage<T>> commit = result -> transaction.hasEnded
                ? CompletableFuture.completedFuture(result)
                : transaction.commitAsync().thenApply(nothing -> result);
        return attempt(() -> body.apply(transaction)).thenCompose(commit)
                .exceptionallyCompose(error -> retry(transaction, error).map(next -> repeat(next, body))
                        .orElseGet(() -> CompletableFuture.failedFuture(error)))
                .whenComplete((result, error) -> transaction.close());
    }

    private static Optional<Transaction> retry(Transaction failed, Throwable error) {
        Throwable cause = error instanceof CompletionException ? error.getCause() : error;
        long handle = cause instanceof RetryableException ? failed.request(Request.Command.RETRY).call().integer() : 0;
        return handle == 0 ? Optional.empty() : Optional.of(new Transaction(handle));
    }

    /** The outcome of the commit that an {@link UnknownOutcomeException} names. */
    public Status status(byte[] token) {
        return Status.values()[request(Request.Command.STATUS).bytes(token).call().octet()];
    }

    /** Waits for the requests in flight, rolls back open transactions, and disconnects. */
    @Override
    public void close() {
        request(Request.Command.CLOSE).call();
    }
}
