#!/usr/bin/env bash
# Apache Kafka with Strimzi's own provider of secrets, behind Strimzi's paths.
set -e
given=/opt/kafka/custom-config
java=(java -Xmx384m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData -cp '/opt/kafka/libs/*'
    -Dorg.slf4j.simpleLogger.defaultLogLevel=warn)
# Strimzi's image runs the tool at every start, and it skips formatted directories. This saves a start of Java.
if ! compgen -G '/var/lib/kafka/data*/kafka-log*/meta.properties' >/dev/null; then
    "${java[@]}" kafka.tools.StorageTool format --config $given/server.config \
        --cluster-id="$(<$given/cluster.id)" --release-version="$(<$given/metadata.version)"
fi
# Strimzi's image does so at every start.
rm -f /var/lib/kafka/data*/kafka-log*/__cluster_metadata-0/quorum-state
exec "${java[@]}" kafka.Kafka $given/server.config
