#!/usr/bin/env bash
# Kafka's pod is alive for as long as its process is.
