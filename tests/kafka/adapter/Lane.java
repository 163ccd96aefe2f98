package adapter;

import java.io.PrintStream;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicReference;

/** Tests mostly wait, so several run at once. A lane is what one of them, with its threads, has for itself. */
final class Lane {
    private static final Semaphore LOGINS = new Semaphore(1, true);
    private static final InheritableThreadLocal<Lane> CURRENT = new InheritableThreadLocal<>() {
        @Override
        protected Lane initialValue() {
            return new Lane();
        }
    };
    private final Map<String, Object> exits = new ConcurrentHashMap<>();
    private final List<Node> nodes = new CopyOnWriteArrayList<>();
    private final AtomicReference<PrintStream> out = new AtomicReference<>(System.err);
    private final AtomicReference<PrintStream> err = new AtomicReference<>(System.err);
    private final AtomicReference<String> notApplicable = new AtomicReference<>();
    private volatile boolean hasLogins;

    static Lane begin() {
        CURRENT.remove();
        return CURRENT.get();
    }

    static Lane current() {
        return CURRENT.get();
    }

    Map<String, Object> exits() {
        return exits;
    }

    List<Node> nodes() {
        return nodes;
    }

    AtomicReference<PrintStream> out() {
        return out;
    }

    AtomicReference<PrintStream> err() {
        return err;
    }

    void beginTest() {
        notApplicable.set(null);
    }

    /** The first reason why the test does not apply, or null. */
    String notApplicable() {
        return notApplicable.get();
    }

    void doesNotApply(String why) {
        notApplicable.compareAndSet(null, why);
    }

    boolean hasLogins() {
        return hasLogins;
    }

    /** A JVM has one JAAS file, so lanes take turns with it. */
    synchronized void takeLogins() {
        if (!hasLogins) {
            LOGINS.acquireUninterruptibly();
        }
        hasLogins = true;
    }

    void close() {
        nodes.forEach(Node::discard);
        if (hasLogins) {
            System.clearProperty(Hooks.JAAS);
            hasLogins = false;
            LOGINS.release();
        }
    }
}
