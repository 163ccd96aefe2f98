package adapter;

import java.io.IOException;
import java.io.PrintStream;
import java.io.UncheckedIOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.TestIdentifier;

/** Prints a line for each test: its verdict, its name, its seconds and the reason. */
final class Report {
    private static final int REASON_CHARS_MAX = 300;
    private final List<String> known;
    private final PrintStream lines;
    private final Map<String, Integer> counts = new HashMap<>();
    private final Set<String> passed = new TreeSet<>();
    private final Set<String> failed = new TreeSet<>();

    Report(List<String> known, PrintStream lines) {
        this.known = known;
        this.lines = lines;
    }

    static String name(TestIdentifier test) {
        return test.getSource().orElse(null) instanceof MethodSource method
            ? method.getClassName() + "#" + method.getMethodName() : test.getLegacyReportingName();
    }

    synchronized void judge(TestIdentifier test, TestExecutionResult result, Lane lane, long ms) {
        Throwable error = result.getThrowable().orElse(null);
        Throwable cause = error;
        while (cause != null && cause.getCause() != null) {
            cause = cause.getCause();
        }
        String why = cause instanceof NotApplicable ? cause.getMessage() : lane.notApplicable();
        if (why != null && error != null && !(cause instanceof NotApplicable)) {
            why += "; then " + error;
        }
        if (result.getStatus() == TestExecutionResult.Status.ABORTED) {
            why = "the test skips itself";
        }
        if (error == null && why == null && lane.nodes().isEmpty() && !Agent.KAFKA) {
            why = "uses no node";
        }
        String variant = test.getUniqueIdObject().getLastSegment().getValue();
        String name = name(test) + (variant.startsWith("#") ? "[" + variant.substring(1) + "]" : "");
        if (why != null) {
            add("n/a", name, ms, why);
        } else if (error == null) {
            add("passed", name, ms, "");
        } else {
            String verdict = known.contains(name(test)) ? "known" : "failed";
            add(verdict, name, ms, error + (cause == error ? "" : " <- " + cause));
        }
        if (error != null) {
            try (var out = new PrintStream(Main.OUT.resolve(name + ".txt").toFile())) {
                out.println(test.getDisplayName() + " " + lane.nodes().stream().map(Node::log).toList());
                error.printStackTrace(out);
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }
    }

    synchronized void add(String verdict, String name, long ms, String why) {
        counts.merge(verdict, 1, Integer::sum);
        if (!verdict.equals("n/a")) {
            (verdict.equals("passed") ? passed : failed).add(name.replaceAll("\\[.*", ""));
        }
        String line = why.replaceAll("\\s+", " ");
        line = line.substring(0, Math.min(REASON_CHARS_MAX, line.length()));
        lines.printf("%s\t%s\t%d\t%s%n", verdict, name, ms / 1000, line);
    }

    /** Prints the sums, and returns the exit code. */
    synchronized int end() {
        known.stream().filter(name -> passed.contains(name) && !failed.contains(name))
            .forEach(name -> lines.println("a known failure has passed: " + name));
        lines.printf("%d passed, %d failed, %d known failures, %d not applicable%n",
            count("passed"), count("failed"), count("known"), count("n/a"));
        if (count("failed") > 0) {
            return 1;
        }
        return count("passed") + count("known") > 0 ? 0 : 2;
    }

    private int count(String verdict) {
        return counts.getOrDefault(verdict, 0);
    }
}
