package vltava.junit;

import java.nio.file.Path;
import java.util.Optional;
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
        WithVltava options = annotation(annotated).orElseThrow();
        // A store also finds the values of its parents, which is how a class shares its cluster.
        return context.getStore(NAMESPACE)
                .getOrComputeIfAbsent(annotated.getUniqueId(), key -> new Stored(start(options)), Stored.class)
                .cluster();
    }

    private static Optional<WithVltava> annotation(ExtensionContext context) {
        return AnnotationSupport.findAnnotation(context.getElement(), WithVltava.class);
    }

    private static VltavaCluster start(WithVltava options) {
        VltavaCluster.Builder builder = VltavaCluster.builder().nodes(options.nodes()).log(options.log());
        for (String setting : options.settings()) {
            String[] parts = setting.split("=", 2);
            if (parts.length < 2) {
                throw new VltavaException("a setting of @WithVltava is NAME=VALUE, such as num.partitions=3");
            }
            builder.setting(parts[0].strip(), parts[1].strip());
        }
        if (!options.from().isEmpty()) {
            builder.from(Path.of(options.from()));
        }
        return builder.start();
    }
}
