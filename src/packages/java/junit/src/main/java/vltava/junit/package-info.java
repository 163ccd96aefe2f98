/**
 * A Kafka-compatible cluster for each test, with faults on request.
 *
 * <p>{@link vltava.junit.WithVltava} gives JUnit tests a {@link vltava.junit.VltavaCluster}. Without JUnit, start one
 * by {@link vltava.junit.VltavaCluster#builder()}.
 */
package vltava.junit;
