<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>vltava</groupId>
    <artifactId>vltava-parent</artifactId>
    <version>0-SNAPSHOT</version>
  </parent>
  <artifactId>vltava-spring</artifactId>
  <description>Makes Spring's @EmbeddedKafka start Vltava.</description>

  <dependencies>
    <dependency>
      <groupId>vltava</groupId>
      <artifactId>vltava-junit</artifactId>
      <version>${project.version}</version>
    </dependency>
  </dependencies>
</project>
