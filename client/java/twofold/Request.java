package twofold;

import java.lang.ref.Reference;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiConsumer;
import java.util.function.Function;

/** A request of client/bindings/src/packed.rs. Enums are sent by their ordinals. */
final class Request {
    enum Command { CONNECT, CLOSE, RELEASE, OPEN_TABLE, EXECUTE, BEGIN, ROLLBACK, RETRY, OPEN_SCAN, READ_SCAN, STATUS }

    enum Tag { NULL, INT, UINT, FLOAT, TEXT, BYTES, DECIMAL, DATE, DATE_TIME, TIMESTAMP, TIME }

    private ByteBuffer buffer = ByteBuffer.allocate(256).order(ByteOrder.LITTLE_ENDIAN);
    /** Keeps the request's handles from being released before it is sent. */
    private final Object owners;

    Request(Command command, long handle, Object owners) {
        this.owners = owners;
        choice(command).integer(handle);
    }

    private ByteBuffer room(int bytes) {
        if (buffer.remaining() < bytes) {
            int size = Math.max(Math.addExact(buffer.position(), bytes), 2 * buffer.capacity());
            buffer = ByteBuffer.allocate(size).order(ByteOrder.LITTLE_ENDIAN).put(buffer.flip());
        }
        return buffer;
    }

    Request octet(int value) {
        room(1).put((byte) value);
        return this;
    }

    Request choice(Enum<?> value) {
        return octet(value.ordinal());
    }

    Request flag(boolean value) {
        return octet(value ? 1 : 0);
    }

    Request count(int value) {
        room(Integer.BYTES).putInt(value);
        return this;
    }

    Request integer(long value) {
        room(Long.BYTES).putLong(value);
        return this;
    }

    Request bytes(byte[] value) {
        count(value.length).room(value.length).put(value);
        return this;
    }

    Request text(String value) {
        for (int at = 0; at < value.length(); at++) {
            // Encoding would replace an unpaired surrogate by a question mark.
            if (Character.isSurrogate(value.charAt(at)) && Character.isBmpCodePoint(value.codePointAt(at++))) {
                throw FailedException.badValue("a string is not valid Unicode");
            }
        }
        return bytes(value.getBytes(StandardCharsets.UTF_8));
    }

    <T> Request list(List<T> items, BiConsumer<Request, T> write) {
        count(items.size());
        for (T item : items) {
            write.accept(this, item);
        }
        return this;
    }

    Request term(Term term) {
        return text(term.column()).octet(term.role()).value(term.value());
    }

    Request value(Object value) {
        if (value == null) {
            return choice(Tag.NULL);
        } else if (value instanceof Long || value instanceof Integer || value instanceof Short || value instanceof Byte) {
            return choice(Tag.INT).integer(((Number) value).longValue());
        } else if (value instanceof String text) {
            return choice(Tag.TEXT).text(text);
        } else if (value instanceof byte[] bytes) {
            return choice(Tag.BYTES).bytes(bytes);
        } else if (value instanceof Boolean truth) {
            return value(truth ? 1 : 0);
        } else if (value instanceof Double || value instanceof Float) {
            return choice(Tag.FLOAT).integer(Double.doubleToLongBits(((Number) value).doubleValue()));
        } else if (value instanceof BigInteger big && big.bitLength() <= (big.signum() < 0 ? 63 : 64)) {
            return choice(big.signum() < 0 ? Tag.INT : Tag.UINT).integer(big.longValue());
        } else if (value instanceof BigDecimal || value instanceof BigInteger) {
            return choice(Tag.DECIMAL).text(value.toString());
        } else if (value instanceof Enum<?> constant) {
            return value(constant.name());
        }
        return temporal(value);
    }

    private Request temporal(Object value) {
        if (value instanceof LocalDate date) {
            return choice(Tag.DATE).integer(date.toEpochDay());
        } else if (value instanceof LocalDateTime local) {
            return choice(Tag.DATE_TIME).microseconds(local.toEpochSecond(ZoneOffset.UTC), local.getNano());
        } else if (value instanceof Instant instant) {
            return choice(Tag.TIMESTAMP).microseconds(instant.getEpochSecond(), instant.getNano());
        } else if (value instanceof OffsetDateTime zoned) {
            return temporal(zoned.toInstant());
        } else if (value instanceof Duration span) {
            return choice(Tag.TIME).microseconds(span.getSeconds(), span.getNano());
        } else if (value instanceof LocalTime time) {
            return choice(Tag.TIME).microseconds(time.toSecondOfDay(), time.getNano());
        }
        throw FailedException.badValue("a value of type " + value.getClass().getName() + " is not a SQL value");
    }

    /** Rounds as SQL does. A clamped time is still out of every column's range. */
    private Request microseconds(long seconds, int nanoseconds) {
        long bound = 1L << 40;
        return integer(Math.max(-bound, Math.min(bound, seconds)) * 1_000_000 + (nanoseconds + 500) / 1000);
    }

    private <T> T send(Function<byte[], T> method) {
        try {
            return method.apply(Arrays.copyOf(buffer.array(), buffer.position()));
        } finally {
            Reference.reachabilityFence(owners);
        }
    }

    Reply call() {
        return new Reply(send(Native::call));
    }

    CompletableFuture<Reply> start() {
        return send(Native::start).thenApply(Reply::new);
    }
}
