package vltava.junit;

/** A cluster did not start, or did not carry out a command. */
public final class VltavaException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    VltavaException(String message) {
        super(message);
    }

    VltavaException(String message, Throwable cause) {
        super(message, cause);
    }
}
