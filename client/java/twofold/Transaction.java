package twofold;

import java.util.List;
import java.util.concurrent.CompletableFuture;

/** An interactive transaction. Each batch is one statement, of which all operations are applied or none. */
public final class Transaction extends Session {
    /** The isolation levels. */
    public enum Isolation { READ_COMMITTED, SERIALIZABLE }

    volatile boolean hasEnded;

    Transaction(long handle) {
        super(handle, Mode.STATEMENT);
    }

    /** Commits. */
    public void commit() {
        hasEnded = true;
        execute(Mode.COMMIT, List.of());
    }

    /** See {@link #commit}. */
    public CompletableFuture<Void> commitAsync() {
        hasEnded = true;
        return executeAsync(Mode.COMMIT, List.of()).thenApply(rows -> null);
    }

    /** Rolls back, unless the transaction has ended. */
    public void rollback() {
        if (!hasEnded) {
            hasEnded = true;
            request(Request.Command.ROLLBACK).call();
        }
    }

    /** Rolls back in the background, unless the transaction has ended. */
    @Override
    public void close() {
        hasEnded = true;
        release.clean();
    }
}
