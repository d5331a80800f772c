package twofold;

import java.lang.ref.Cleaner;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Supplier;

/** Runs operations. Methods that end in {@code Async} return at once, and report errors through their futures. */
public abstract sealed class Session implements AutoCloseable permits Cluster, Transaction {
    enum Mode { INDEPENDENT, ATOMIC, STATEMENT, COMMIT }

    final Cleaner.Cleanable release;
    private final long handle;
    private final Mode mode;

    Session(long handle, Mode mode) {
        this.handle = handle;
        this.mode = mode;
        this.release = Native.own(this, handle);
    }

    /** Runs one operation, and returns its row if it has one. */
    public <T> Optional<T> run(Operation<T> operation) {
        return batch(List.of(operation)).get(0);
    }

    /** See {@link #run}. */
    public <T> CompletableFuture<Optional<T>> runAsync(Operation<T> operation) {
        return batchAsync(List.of(operation)).thenApply(rows -> rows.get(0));
    }

    /** Runs operations in one request. On a cluster each is its own transaction, and the first error is thrown. */
    public <T> List<Optional<T>> batch(List<? extends Operation<? extends T>> operations) {
        return execute(mode, operations);
    }

    /** See {@link #batch}. */
    public <T> CompletableFuture<List<Optional<T>>> batchAsync(List<? extends Operation<? extends T>> operations) {
        return executeAsync(mode, operations);
    }

    @Override
    public abstract void close();

    Request request(Request.Command command) {
        return new Request(command, handle, this);
    }

    Request request(Mode how, List<? extends Operation<?>> operations) {
        var request = new Request(Request.Command.EXECUTE, handle, List.of(this, operations));
        return request.choice(how).list(operations, (out, operation) -> operation.write(out));
    }

    <T> List<Optional<T>> execute(Mode how, List<? extends Operation<? extends T>> operations) {
        return rows(request(how, operations).call(), operations);
    }

    <T> CompletableFuture<List<Optional<T>>> executeAsync(Mode how, List<? extends Operation<? extends T>> given) {
        List<Operation<? extends T>> operations = List.copyOf(given);
        return attempt(() -> request(how, operations).start()).thenApply(reply -> rows(reply, operations));
    }

    /** Moves an exception of the supplier into the future. */
    static <T> CompletableFuture<T> attempt(Supplier<? extends CompletionStage<T>> start) {
        return CompletableFuture.completedFuture(null).thenCompose(nothing -> start.get());
    }

    private static <T> List<Optional<T>> rows(Reply reply, List<? extends Operation<? extends T>> operations) {
        var rows = new ArrayList<Optional<T>>(reply.count());
        for (Operation<? extends T> operation : operations) {
            rows.add(reply.result(operation.table));
        }
        return rows;
    }
}
