package twofold;

import java.util.Arrays;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** Builds operations on rows of type {@code T}. A key has the values of the primary key, in its order. */
public final class Table<T> {
    final long handle;
    private final Map<String, String> types = new LinkedHashMap<>();
    private final List<String> names;
    private final Mapping<T> mapping;

    Table(Cluster cluster, String name, List<String> columns, Mapping<T> mapping) {
        Reply reply = cluster.request(Request.Command.OPEN_TABLE).text(name).list(columns, Request::text).call();
        for (int left = reply.count(); left > 0; left--) {
            types.put(reply.text(), reply.text());
        }
        this.names = List.copyOf(types.keySet());
        this.mapping = mapping;
        this.handle = reply.integer();
        Native.own(this, handle);
    }

    /** The SQL type of each column that reads return. */
    public Map<String, String> columns() {
        return Collections.unmodifiableMap(types);
    }

    /** Reads a row, if it exists. */
    public Operation<T> get(Object... key) {
        return byKey(Operation.Kind.READ, key);
    }

    /** Inserts a row that must not exist. */
    public Operation<T> insert(T row) {
        return new Operation<>(this, Operation.Kind.INSERT, List.of(), mapping.write(names, row));
    }

    /** Inserts or replaces a row. Columns that it lacks take their defaults. */
    public Operation<T> put(T row) {
        return new Operation<>(this, Operation.Kind.PUT, List.of(), mapping.write(names, row));
    }

    /** Changes a row that must exist; see {@link Operation#set}. */
    public Operation<T> update(Object... key) {
        return byKey(Operation.Kind.UPDATE, key);
    }

    /** Deletes a row that must exist. */
    public Operation<T> delete(Object... key) {
        return byKey(Operation.Kind.DELETE, key);
    }

    /** Begins to describe a scan of committed rows. */
    public Scan<T> scan() {
        return new Scan<>(this);
    }

    private Operation<T> byKey(Operation.Kind kind, Object[] key) {
        return new Operation<>(this, kind, Arrays.asList(key.clone()), List.of());
    }

    T read(Reply reply) {
        Object[] values = new Object[names.size()];
        for (int at = 0; at < values.length; at++) {
            values[at] = reply.value();
        }
        return mapping.read(names, values);
    }
}
