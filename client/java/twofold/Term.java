package twofold;

/** An assignment or a condition. */
record Term(String column, int role, Object value) {
    static final int SET = 0;
    static final int ADD = 1;

    Term(String column, Comparison comparison, Object value) {
        this(column, ADD + 1 + comparison.ordinal(), value);
    }
}
