package twofold;

import java.util.OptionalInt;

/** A failed request or operation. The subclass says what to do about it. */
public abstract sealed class TwofoldException extends RuntimeException
        permits RetryableException, FailedException, UnknownOutcomeException {
    private static final long serialVersionUID = 1;

    private final int code;
    private final int operation;

    TwofoldException(String message, int code, int operation) {
        super(message);
        this.code = code;
        this.operation = operation;
    }

    /** The number in TF-nnnn. */
    public int code() {
        return code;
    }

    /** The position of the operation at fault. */
    public OptionalInt operation() {
        return operation < 0 ? OptionalInt.empty() : OptionalInt.of(operation);
    }
}
