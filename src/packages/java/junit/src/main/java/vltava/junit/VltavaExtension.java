package vltava.junit;

import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.function.BiConsumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.AnnotationSupport;

/** The extension behind {@link WithVltava}. JUnit closes each cluster with the test or class that asked for it. */
final class VltavaExtension implements ParameterResolver {
    private static final ExtensionContext.Namespace NAMESPACE =
            ExtensionContext.Namespace.create(VltavaExtension.class);

    /** JUnit closes the first interface before 5.13, and the second one since. */
    private record Stored(VltavaCluster cluster) implements ExtensionContext.Store.CloseableResource, AutoCloseable {
        @Override
        public void close() {
            cluster.close();
        }
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == VltavaCluster.class;
    }

    @Override
    public VltavaCluster resolveParameter(ParameterContext parameter, ExtensionContext context) {
        ExtensionContext annotated = context;
        while (annotation(annotated).isEmpty()) {
            annotated = annotated.getParent().orElseThrow();
        }
        long position = Stream.of(parameter.getDeclaringExecutable().getParameterTypes())
                .limit(parameter.getIndex()).filter(VltavaCluster.class::equals).count();
        List<Object> id = List.of(annotated.getUniqueId(), position);
        // A store also finds the values of its parents, which is how a class shares its cluster.
        return context.getStore(NAMESPACE)
                .getOrComputeIfAbsent(id, key -> new Stored(start(context)), Stored.class)
                .cluster();
    }

    private static Optional<WithVltava> annotation(ExtensionContext context) {
        return AnnotationSupport.findAnnotation(context.getElement(), WithVltava.class);
    }

    private static VltavaCluster start(ExtensionContext context) {
        List<WithVltava> outermostFirst = new ArrayList<>();
        for (ExtensionContext at = context; at != null; at = at.getParent().orElse(null)) {
            annotation(at).ifPresent(options -> outermostFirst.add(0, options));
        }
        VltavaCluster.Builder builder = VltavaCluster.builder().log(outermostFirst.stream().anyMatch(WithVltava::log));
        int nodes = -1;
        for (WithVltava options : outermostFirst) {
            pairs(options.settings(), (name, value) -> builder.setting(name, value.strip()));
            pairs(options.users(), builder::user);
            if (options.nodes() != -1 || !options.from().isEmpty()) {
                nodes = options.nodes();
            }
            if (!options.from().isEmpty()) {
                builder.from(Path.of(options.from()));
            }
            if (!options.advertise().isEmpty()) {
                builder.advertise(options.advertise());
            }
        }
        return (nodes == -1 ? builder : builder.nodes(nodes)).start();
    }

    private static void pairs(String[] pairs, BiConsumer<String, String> take) {
        for (String pair : pairs) {
            String[] parts = pair.split("=", 2);
            if (parts.length < 2) {
                throw new VltavaException("a setting or user of @WithVltava is NAME=VALUE, such as num.partitions=3");
            }
            take.accept(parts[0].strip(), parts[1]);
        }
    }
}
