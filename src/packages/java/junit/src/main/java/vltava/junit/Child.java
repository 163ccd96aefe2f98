package vltava.junit;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.Writer;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;

/** The process {@code vltava dev --test}. It answers each line with a line, and ends when its input closes. */
final class Child {
    /** Longer than the program's own limit for a command. */
    private static final int TIMEOUT_SECONDS = 90;

    private final Process process;
    private final Writer input;
    private final BufferedReader output;
    private final AtomicBoolean closed = new AtomicBoolean();

    Child(List<String> command) {
        try {
            process = new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT).start();
        } catch (IOException e) {
            throw new VltavaException(e.getMessage() + ": set VLTAVA to a Vltava that runs on this machine", e);
        }
        input = process.outputWriter(StandardCharsets.UTF_8);
        output = process.inputReader(StandardCharsets.UTF_8);
    }

    synchronized Map<String, Object> ask(String line) {
        if (closed.get()) {
            throw new VltavaException("the cluster is closed");
        }
        try {
            input.write(line + "\n");
            input.flush();
        } catch (IOException e) {
            throw abort("vltava has ended", e);
        }
        return answer();
    }

    /** Reads the next answer, and throws its error. */
    Map<String, Object> answer() {
        // A read from a pipe has no timeout and ignores interrupts, so another thread does it.
        FutureTask<String> read = new FutureTask<>(output::readLine);
        Thread reader = new Thread(read, "vltava-answer");
        reader.setDaemon(true);
        reader.start();
        String line;
        try {
            line = read.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw abort("interrupted while waiting for vltava", e);
        } catch (ExecutionException | TimeoutException e) {
            throw abort("vltava gave no answer", e);
        }
        if (line == null) {
            throw abort("vltava ended without an answer: see its messages on standard error", null);
        }
        Map<String, Object> answer = Json.parse(line);
        if (!Boolean.TRUE.equals(answer.get("ok"))) {
            throw new VltavaException(String.valueOf(answer.get("error")));
        }
        return answer;
    }

    /** Ends the process after a missed answer, which the next command would take for its own. */
    VltavaException abort(String message, Exception cause) {
        closed.set(true);
        process.destroy();
        return new VltavaException(message, cause);
    }

    void close() {
        if (closed.getAndSet(true)) {
            return;
        }
        try {
            input.close();
            if (!process.waitFor(TIMEOUT_SECONDS, TimeUnit.SECONDS)) {
                process.destroyForcibly();
                throw new VltavaException("vltava did not end, and was killed");
            }
        } catch (IOException e) {
            throw abort("vltava has ended", e);
        } catch (InterruptedException e) {
            // The process ends without being waited for.
            Thread.currentThread().interrupt();
            return;
        }
        if (process.exitValue() != 0) {
            throw new VltavaException("vltava ended with the code " + process.exitValue());
        }
    }
}
