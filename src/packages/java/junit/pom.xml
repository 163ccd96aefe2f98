<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>vltava</groupId>
    <artifactId>vltava-parent</artifactId>
    <version>0-SNAPSHOT</version>
  </parent>
  <artifactId>vltava-junit</artifactId>
  <description>A Kafka-compatible cluster for each test, with faults on request.</description>

  <dependencies>
    <!-- Users bring their own JUnit, 5 or 6. -->
    <dependency>
      <groupId>org.junit.jupiter</groupId>
      <artifactId>junit-jupiter-api</artifactId>
      <version>5.11.4</version>
      <scope>provided</scope>
    </dependency>
  </dependencies>
</project>
