package adapter;

import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.platform.engine.DiscoverySelector;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.Launcher;
import org.junit.platform.launcher.LauncherDiscoveryRequest;
import org.junit.platform.launcher.TagFilter;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.TestPlan;
import org.junit.platform.launcher.core.LauncherConfig;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/** Runs the integration tests of the listed classes. Arguments: the folder of the lists, and a pattern of tests. */
public final class Main {
    static final Path OUT = Path.of(System.getProperty("adapter.out"));
    /** 0 for the first JVM. It starts the others, which run the tests that need a JVM for themselves. */
    static final int JVM = Integer.getInteger("adapter.jvm", 0);
    static final int OTHER_JVMS = 3;
    /** Classes with a JAAS file or other static state. In the lanes they would only wait for each other. */
    private static final String ALONE =
        ".*(QuotaTest|Sasl|Token|EndToEndAuth|SslAdmin|Jaas|Gssapi|OAuth|DynamicBrokerRec).*";

    private Main() { }

    public static void main(String[] args) throws Exception {
        // The lanes' threads would keep the JVM alive.
        Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(2);
        });
        Files.createDirectories(OUT.resolve("nodes"));
        Pattern leftOut = Pattern.compile(String.join("|", lines(Path.of(args[0], "left-out.txt"))));
        Pattern wanted = Pattern.compile(args[1]);
        var report = new Report(lines(Path.of(args[0], "known-failures.txt")), System.out);
        // Java's login modules print there.
        System.setOut(System.err);
        ExecutorService lanes = Executors.newFixedThreadPool(JVM == 0 ? Integer.getInteger("adapter.lanes") : 1);
        ExecutorService others = Executors.newCachedThreadPool();
        int alone = 0;
        for (String name : lines(Path.of(args[0], "classes.txt"))) {
            if (JVM != 0 && !name.matches(ALONE)) {
                continue;
            }
            for (DiscoverySelector test : tests(name, wanted, leftOut)) {
                int jvm = name.matches(ALONE) ? 1 + alone++ % OTHER_JVMS : 0;
                if (jvm == JVM) {
                    lanes.execute(() -> run(test, report));
                } else if (JVM == 0 && alone <= OTHER_JVMS) {
                    others.execute(() -> runJvm(jvm, args, report));
                }
            }
        }
        for (ExecutorService pool : List.of(lanes, others)) {
            pool.shutdown();
            pool.awaitTermination(1, TimeUnit.DAYS);
        }
        Runtime.getRuntime().halt(JVM == 0 ? report.end() : 0);
    }

    private static void runJvm(int jvm, String[] args, Report report) {
        List<String> command = new ArrayList<>(List.of(System.getProperty("java.home") + "/bin/java"));
        command.addAll(ManagementFactory.getRuntimeMXBean().getInputArguments());
        command.addAll(List.of("-cp", System.getProperty("java.class.path"), "-Dadapter.jvm=" + jvm));
        command.addAll(List.of(Main.class.getName(), args[0], args[1]));
        try {
            Process process = Ports.start(new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT));
            process.inputReader().lines().map(line -> line.split("\t", -1)).filter(row -> row.length == 4)
                .forEach(row -> report.add(row[0], row[1], Long.parseLong(row[2]) * 1000, row[3]));
            if (process.waitFor() != 0) {
                report.add("failed", "JVM " + jvm, 0, "has ended early: see clients.log");
            }
        } catch (IOException | InterruptedException e) {
            report.add("failed", "JVM " + jvm, 0, e.toString());
        }
    }

    private static List<String> lines(Path file) throws IOException {
        return Files.readAllLines(file).stream().filter(line -> !line.isBlank() && !line.startsWith("#")).toList();
    }

    private static List<DiscoverySelector> tests(String name, Pattern wanted, Pattern leftOut)
            throws ClassNotFoundException {
        Class<?> type = Class.forName(name, false, Main.class.getClassLoader());
        List<DiscoverySelector> tests = new ArrayList<>();
        var methods = Stream.concat(Arrays.stream(type.getMethods()), Arrays.stream(type.getDeclaredMethods()));
        if (methods.noneMatch(method -> wanted.matcher(name + "#" + method.getName()).find())) {
            return tests;
        }
        TestPlan plan = launcher().discover(request(DiscoverySelectors.selectClass(type)));
        for (var root : plan.getRoots()) {
            for (var test : plan.getDescendants(root)) {
                String own = Report.name(test);
                if (own.startsWith(name + "#") && wanted.matcher(own).find() && !leftOut.matcher(own).find()) {
                    tests.add(DiscoverySelectors.selectUniqueId(test.getUniqueId()));
                }
            }
        }
        return tests;
    }

    private static Launcher launcher() {
        return LauncherFactory.create(
            LauncherConfig.builder().enablePostDiscoveryFilterAutoRegistration(false).build());
    }

    private static LauncherDiscoveryRequest request(DiscoverySelector tests) {
        return LauncherDiscoveryRequestBuilder.request().selectors(tests)
            .filters(TagFilter.includeTags("integration & !flaky"))
            .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
            .configurationParameter("junit.jupiter.params.displayname.default", "{displayName}.{argumentsWithNames}")
            .configurationParameter("junit.jupiter.execution.timeout.default", "150s").build();
    }

    private static void run(DiscoverySelector method, Report report) {
        Lane lane = Lane.begin();
        try {
            launcher().execute(request(method), new TestExecutionListener() {
                private List<Node> ofClass = List.of();
                private long start;

                @Override
                public void executionStarted(TestIdentifier test) {
                    ofClass = List.copyOf(lane.nodes());
                    lane.beginTest();
                    start = System.currentTimeMillis();
                }

                @Override
                public void executionFinished(TestIdentifier test, TestExecutionResult result) {
                    if (test.isTest() || result.getThrowable().isPresent()) {
                        report.judge(test, result, lane, System.currentTimeMillis() - start);
                    }
                    if (test.isTest()) {
                        lane.nodes().stream().filter(node -> !ofClass.contains(node)).forEach(Node::discard);
                    }
                }
            });
        } finally {
            lane.close();
        }
    }
}
