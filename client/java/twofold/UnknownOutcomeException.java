package twofold;

/** The write may have been applied. */
public final class UnknownOutcomeException extends TwofoldException {
    private static final long serialVersionUID = 1;

    private final byte[] token;

    UnknownOutcomeException(String message, int code, int operation, byte[] token) {
        super(message, code, operation);
        this.token = token;
    }

    /** Names the commit in {@link Cluster#status}. */
    public byte[] token() {
        return token.clone();
    }
}
