package vltava.junit;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/**
 * Fills parameters of the type {@link VltavaCluster}, in a test class or in one test.
 *
 * <p>Each test gets a new cluster, which its {@code @BeforeEach} and {@code @AfterEach} methods see too. If a
 * {@code @BeforeAll} method or the constructor takes a cluster, the tests of the class share that one, except those
 * with an annotation of their own. That one adds to the annotations of the classes around it. A second parameter of a
 * method is a second cluster.
 */
@Documented
@Inherited
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.TYPE, ElementType.METHOD})
@ExtendWith(VltavaExtension.class)
public @interface WithVltava {
    /** {@return the number of nodes; by default that of the class or of the saved cluster, or else one} */
    int nodes() default -1;

    /** {@return settings of all nodes, such as {@code "num.partitions=3"}} */
    String[] settings() default {};

    /** {@return a directory that {@link VltavaCluster#save} wrote, to start from a copy of it} */
    String from() default "";

    /** {@return SCRAM users, such as {@code "alice=secret"}} Clients must then log in. */
    String[] users() default {};

    /** {@return the host by which applications in containers reach this machine} */
    String advertise() default "";

    /** {@return whether the nodes log to standard error instead of to their files} */
    boolean log() default false;
}
