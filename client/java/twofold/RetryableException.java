package twofold;

/** Nothing was applied, and a retry may succeed. */
public final class RetryableException extends TwofoldException {
    private static final long serialVersionUID = 1;

    RetryableException(String message, int code, int operation) {
        super(message, code, operation);
    }
}
