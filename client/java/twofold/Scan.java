package twofold;

import java.lang.ref.Cleaner;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;

/** A builder of scans. Without an index, rows come in no particular order. */
public final class Scan<T> {
    private final Table<T> table;
    private final List<Term> conditions = new ArrayList<>();
    private String index = "";
    private List<Object> prefix = List.of();
    private List<Object> start = List.of();
    private List<Object> end = List.of();
    private List<Long> limit = List.of();
    private boolean descending;

    Scan(Table<T> table) {
        this.table = table;
    }

    /** Follows an ordered index, such as "PRIMARY", with these values in its leading columns. */
    public Scan<T> index(String name, Object... values) {
        index = name;
        prefix = Arrays.asList(values.clone());
        return this;
    }

    /** The inclusive lower bound of the next column. */
    public Scan<T> start(Object value) {
        start = List.of(value);
        return this;
    }

    /** The exclusive upper bound of the next column. */
    public Scan<T> end(Object value) {
        end = List.of(value);
        return this;
    }

    /** Reverses the order. */
    public Scan<T> descending() {
        descending = true;
        return this;
    }

    /** Adds a condition, which the data nodes evaluate. */
    public Scan<T> where(String column, Comparison comparison, Object value) {
        conditions.add(new Term(column, comparison, value));
        return this;
    }

    /** Returns at most this many rows. */
    public Scan<T> limit(long rows) {
        if (rows < 0) {
            throw new IllegalArgumentException("the limit is negative: " + rows);
        }
        limit = List.of(rows);
        return this;
    }

    /** Runs the scan, and fetches rows as they are needed. Close a stream that is not read to its end. */
    public Stream<T> stream() {
        var cursor = new Cursor();
        var chunks = Stream.iterate(cursor.read(), rows -> !rows.isEmpty(), rows -> cursor.read());
        return chunks.flatMap(List::stream).onClose(cursor.release::clean);
    }

    /** Runs the scan, and collects all rows. */
    public CompletableFuture<List<T>> listAsync() {
        return Session.attempt(() -> new Cursor().collect(new ArrayList<>()));
    }

    private final class Cursor {
        final long handle = new Request(Request.Command.OPEN_SCAN, table.handle, table).text(index)
                .list(prefix, Request::value).list(start, Request::value).list(end, Request::value).flag(descending)
                .list(conditions, Request::term).list(limit, Request::integer).call().integer();
        final Cleaner.Cleanable release = Native.own(this, handle);

        List<T> read() {
            return rows(new Request(Request.Command.READ_SCAN, handle, this).call());
        }

        CompletableFuture<List<T>> collect(List<T> all) {
            return new Request(Request.Command.READ_SCAN, handle, this).start()
                    .thenCompose(reply -> all.addAll(rows(reply)) ? collect(all) : CompletableFuture.completedFuture(all));
        }

        private List<T> rows(Reply reply) {
            var rows = new ArrayList<T>();
            for (int left = reply.count(); left > 0; left--) {
                rows.add(reply.<T>result(table).orElseThrow());
            }
            if (rows.isEmpty()) {
                release.clean();
            }
            return rows;
        }
    }
}
