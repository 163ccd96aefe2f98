apiVersion: v2
name: vltava
description: A cluster of Vltava, a streaming platform that is compatible with Apache Kafka
type: application
# scripts/release puts in the version of Cargo.toml. Here it stays, for charts that depend on this folder.
version: 0.1.0
appVersion: latest
kubeVersion: ">=1.28.0-0"
keywords: [kafka, streaming]
