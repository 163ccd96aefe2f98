package vltava.junit;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;

/**
 * A fault for {@link VltavaCluster#fail}, such as {@code Fault.lose().topic("orders").times(1)}. Immutable.
 */
public final class Fault {
    private final List<String> words;

    private Fault(List<String> words) {
        this.words = words;
    }

    /**
     * {@return a fault that answers with an error, and does no work}
     *
     * @param error Kafka's name for it, such as {@code NOT_ENOUGH_REPLICAS}
     */
    public static Fault error(String error) {
        return new Fault(List.of("error=" + error));
    }

    /** {@return a fault that does the work, and then closes the connection instead of answering} */
    public static Fault lose() {
        return new Fault(List.of("lose"));
    }

    /** {@return a fault that does no work and never answers} */
    public static Fault drop() {
        return new Fault(List.of("drop"));
    }

    /**
     * {@return a fault that waits before the work}
     *
     * @param delay the time to wait
     */
    public static Fault delay(Duration delay) {
        return new Fault(List.of("delay=" + delay.toMillis() + "ms"));
    }

    /**
     * {@return this fault, only for requests about one topic}
     *
     * @param topic the topic's name
     */
    public Fault topic(String topic) {
        return with("topic=" + topic);
    }

    /**
     * {@return this fault, only for one partition of its topic}
     *
     * @param partition the partition's number
     */
    public Fault partition(int partition) {
        return with("partition=" + partition);
    }

    /**
     * {@return this fault, only for requests of one client}
     *
     * @param clientId its {@code client.id}
     */
    public Fault client(String clientId) {
        return with("client=" + clientId);
    }

    /**
     * {@return this fault, only for the next requests}
     *
     * @param times their number, in the whole cluster
     */
    public Fault times(int times) {
        return with("times=" + times);
    }

    List<String> words() {
        return words;
    }

    private Fault with(String word) {
        List<String> more = new ArrayList<>(words);
        more.add(word);
        return new Fault(List.copyOf(more));
    }

    @Override
    public String toString() {
        return String.join(" ", words);
    }
}
