package twofold;

import java.util.ArrayList;
import java.util.List;

/** An immutable operation on one row of type {@code T}. It does nothing until a {@link Session} runs it. */
public final class Operation<T> {
    enum Kind { READ, READ_FOR_SHARE, READ_FOR_UPDATE, INSERT, PUT, UPDATE, UPDATE_RETURNING, DELETE }

    final Table<T> table;
    private final Kind kind;
    private final List<Object> key;
    private final List<Term> terms;

    Operation(Table<T> table, Kind kind, List<Object> key, List<Term> terms) {
        this.table = table;
        this.kind = kind;
        this.key = key;
        this.terms = terms;
    }

    /** Assigns a column. */
    public Operation<T> set(String column, Object value) {
        return with(new Term(column, Term.SET, value));
    }

    /** Adds to a column in an update. */
    public Operation<T> add(String column, Object amount) {
        return with(new Term(column, Term.ADD, amount));
    }

    /** Makes an update or delete fail unless the row meets a condition. */
    public Operation<T> where(String column, Comparison comparison, Object value) {
        return with(new Term(column, comparison, value));
    }

    /** Makes an update return the new row. */
    public Operation<T> returning() {
        return change(Kind.UPDATE, Kind.UPDATE_RETURNING);
    }

    /** Makes a read in a transaction take a shared lock. */
    public Operation<T> forShare() {
        return change(Kind.READ, Kind.READ_FOR_SHARE);
    }

    /** Makes a read in a transaction take an exclusive lock. */
    public Operation<T> forUpdate() {
        return change(Kind.READ, Kind.READ_FOR_UPDATE);
    }

    private Operation<T> with(Term term) {
        var all = new ArrayList<>(terms);
        all.add(term);
        return new Operation<>(table, kind, key, all);
    }

    private Operation<T> change(Kind from, Kind to) {
        if (kind != from) {
            throw new IllegalStateException("this option needs an operation of kind " + from + ", not " + kind);
        }
        return new Operation<>(table, to, key, terms);
    }

    void write(Request request) {
        request.integer(table.handle).choice(kind).list(key, Request::value).list(terms, Request::term);
    }
}
