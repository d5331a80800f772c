package twofold;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.lang.ref.Cleaner;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;

/** Loads the native library, and delivers its replies. */
final class Native {
    private static final Cleaner CLEANER = Cleaner.create();

    static {
        String resource = "/twofold/" + System.getProperty("os.name") + "-" + System.getProperty("os.arch") + ".so";
        try (InputStream library = Native.class.getResourceAsStream(resource)) {
            if (library == null) {
                throw new UnsatisfiedLinkError("this jar was built for another platform: it lacks " + resource);
            }
            Path file = Files.createTempFile("twofold", ".so");
            try {
                try (var output = Files.newOutputStream(file)) {
                    library.transferTo(output);
                }
                System.load(file.toAbsolutePath().toString());
            } finally {
                Files.delete(file);
            }
        } catch (IOException error) {
            throw new UncheckedIOException("cannot extract the native library to java.io.tmpdir", error);
        }
    }

    private Native() {}

    static native byte[] call(byte[] request);

    private static native void submit(byte[] request, long number);

    private static native byte[] take();

    static CompletableFuture<byte[]> start(byte[] request) {
        var future = new CompletableFuture<byte[]>();
        long number = Dispatcher.NUMBERS.incrementAndGet();
        Dispatcher.FUTURES.put(number, future);
        submit(request, number);
        return future;
    }

    /** Releases a handle when its owner is unreachable, or earlier through the result. */
    static Cleaner.Cleanable own(Object owner, long handle) {
        return CLEANER.register(owner, () -> new Request(Request.Command.RELEASE, handle, null).call());
    }

    /** Starts with the first asynchronous call. */
    private static final class Dispatcher {
        static final AtomicLong NUMBERS = new AtomicLong();
        static final Map<Long, CompletableFuture<byte[]>> FUTURES = new ConcurrentHashMap<>();
        /** Runs dependent stages. It adds a thread while one of them waits for another future. */
        static final ForkJoinPool POOL = new ForkJoinPool();

        static {
            var thread = new Thread(Dispatcher::run, "twofold-replies");
            thread.setDaemon(true);
            thread.start();
        }

        static void run() {
            while (true) {
                try {
                    byte[] reply = take();
                    long number = ByteBuffer.wrap(reply).getLong(reply.length - Long.BYTES);
                    FUTURES.remove(number).completeAsync(() -> reply, POOL);
                } catch (OutOfMemoryError error) {
                    // Without this thread, no future would ever complete.
                    LockSupport.parkNanos(Duration.ofMillis(100).toNanos());
                }
            }
        }
    }
}
