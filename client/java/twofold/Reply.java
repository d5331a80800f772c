package twofold;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.ZoneOffset;
import java.time.temporal.ChronoUnit;
import java.util.Optional;

/** A reply of client/bindings/src/packed.rs. */
final class Reply {
    private static final int ROW = 1;
    private static final int ERROR = 2;
    private static final Request.Tag[] TAGS = Request.Tag.values();

    private final ByteBuffer buffer;

    /** Throws the request's error. */
    Reply(byte[] bytes) {
        buffer = ByteBuffer.wrap(bytes).order(ByteOrder.LITTLE_ENDIAN);
        if (octet() == ERROR) {
            throw error();
        }
    }

    int octet() {
        return buffer.get();
    }

    int count() {
        return buffer.getInt();
    }

    long integer() {
        return buffer.getLong();
    }

    String text() {
        int length = count();
        int start = buffer.position();
        buffer.position(start + length);
        return new String(buffer.array(), start, length, StandardCharsets.UTF_8);
    }

    private byte[] bytes() {
        byte[] bytes = new byte[count()];
        buffer.get(bytes);
        return bytes;
    }

    /** Reads the result of an operation, and then throws its error if it has one. */
    <T> Optional<T> result(Table<? extends T> table) {
        return switch (octet()) {
            case ROW -> Optional.of(table.read(this));
            case ERROR -> throw error();
            default -> Optional.empty();
        };
    }

    Object value() {
        return switch (TAGS[octet()]) {
            case NULL -> null;
            case INT -> Long.valueOf(integer());
            case UINT -> new BigInteger(1, ByteBuffer.allocate(Long.BYTES).putLong(integer()).array());
            case FLOAT -> Double.valueOf(buffer.getDouble());
            case TEXT -> text();
            case BYTES -> bytes();
            case DECIMAL -> new BigDecimal(text());
            case DATE -> LocalDate.ofEpochDay(integer());
            case DATE_TIME -> LocalDateTime.ofInstant(Instant.EPOCH.plus(integer(), ChronoUnit.MICROS), ZoneOffset.UTC);
            case TIMESTAMP -> Instant.EPOCH.plus(integer(), ChronoUnit.MICROS);
            case TIME -> Duration.of(integer(), ChronoUnit.MICROS);
        };
    }

    private TwofoldException error() {
        int type = octet();
        int code = count();
        String message = text();
        int operation = count();
        byte[] token = bytes();
        return switch (type) {
            case 0 -> new RetryableException(message, code, operation);
            case 1 -> new FailedException(message, code, operation);
            default -> new UnknownOutcomeException(message, code, operation, token);
        };
    }
}
