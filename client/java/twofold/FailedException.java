package twofold;

/** Nothing was applied, and a retry would fail too. */
public final class FailedException extends TwofoldException {
    private static final long serialVersionUID = 1;

    FailedException(String message, int code, int operation) {
        super(message, code, operation);
    }

    static FailedException badValue(String reason) {
        return new FailedException("TF-1008: " + reason, 1008, -1);
    }
}
