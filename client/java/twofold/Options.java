package twofold;

import java.nio.file.Path;
import java.time.Duration;
import java.util.Objects;

/** The options of {@link Cluster#connect(String, Options)}. */
public final class Options {
    /** When commits are acknowledged. The native library receives the ordinal. */
    public enum Durability {
        /** The tables and the cluster decide. Their default is {@link #DISK}. */
        DEFAULT,
        /** Once every replica has them on disk. */
        DISK,
        /** Once every replica has them in memory. */
        MEMORY
    }

    private String tls = "";
    private String secretFile = "";
    private String zone = "";
    private int connectTimeoutMs;
    private int timeoutMs;
    private Durability durability = Durability.DEFAULT;
    private boolean skipTriggers;

    /** The defaults. */
    public Options() {}

    /** The directory of the client's certificate. */
    public Options tls(Path directory) {
        tls = directory.toAbsolutePath().toString();
        return this;
    }

    /** The file with the cluster's secret. */
    public Options secretFile(Path file) {
        secretFile = file.toAbsolutePath().toString();
        return this;
    }

    /** The client's availability zone. */
    public Options zone(String name) {
        zone = name;
        return this;
    }

    /** How long to wait for the cluster; 10 s by default. */
    public Options connectTimeout(Duration time) {
        connectTimeoutMs = milliseconds(time);
        return this;
    }

    /** How long a request is retried; 5 s by default. */
    public Options timeout(Duration time) {
        timeoutMs = milliseconds(time);
        return this;
    }

    /** When commits are acknowledged. */
    public Options durability(Durability choice) {
        durability = Objects.requireNonNull(choice);
        return this;
    }

    /** Chooses {@link Durability#DISK}, or else {@link Durability#DEFAULT}. */
    public Options durable(boolean waits) {
        return durability(waits ? Durability.DISK : Durability.DEFAULT);
    }

    /** Lets writes to tables with triggers succeed without firing them. */
    public Options skipTriggers(boolean skips) {
        skipTriggers = skips;
        return this;
    }

    private static int milliseconds(Duration time) {
        if (time.toDays() >= 24 || time.toMillis() < 1) {
            throw new IllegalArgumentException("a timeout must be from 1 ms to 24 days, not " + time);
        }
        return (int) time.toMillis();
    }

    Request request(String addresses) {
        var request = new Request(Request.Command.CONNECT, 0, null).text(addresses);
        request.text(tls).text(secretFile).text(zone).count(connectTimeoutMs).count(timeoutMs);
        return request.choice(durability).flag(skipTriggers);
    }
}
