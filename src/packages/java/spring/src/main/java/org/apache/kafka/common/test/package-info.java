/**
 * Stand-ins for the two classes by which Spring's {@code @EmbeddedKafka} starts Kafka. They start Vltava.
 *
 * <p>Spring has no place to plug in another broker, so these classes have the names of Kafka's, and only the methods
 * that Spring for Apache Kafka 4 calls. They must replace Kafka's on the class path, or come before them.
 */
package org.apache.kafka.common.test;
