"""The commands and the console's calls that no act of a life gives, by the reason.

A test holds them and those of the acts against the reference of commands and the console's source.
"""

LEFT_OUT = {
    "It changes no cluster": """
        broker-api-versions bug-report clients completions config dump-log events export get-offsets groups link
        log-dirs man metadata-shell plan profiles replica-verification status tenants why""",
    "It is a client, and the life has its own": """
        client-compatibility-test console-consumer console-producer console-share-consumer consumer-perf-test
        e2e-latency producer-perf-test share-consumer-perf-test verifiable-consumer verifiable-producer
        verifiable-share-consumer""",
    "It runs nodes, which the life does itself": "container dev server sim",
    "It needs PostgreSQL, Kubernetes, Kafka's nodes or Kafka Streams, and has a drill of its own": """
        captures kubernetes takeover streams-groups""",
    "It is for a transaction that no coordinator knows, and such a transaction is a finding": """
        console:transaction-abort""",
}
