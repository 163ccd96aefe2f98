package adapter;

/** Ends a test that needs a broker inside its JVM. It is an Error, so that loops of retries let it through. */
final class NotApplicable extends Error {
    NotApplicable(String why) {
        super(why);
        Lane.current().doesNotApply(why);
    }
}
