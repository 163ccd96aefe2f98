"""The commands that no act of a life runs, by the reason. A test holds them against the reference of commands."""

LEFT_OUT = {
    "It changes no cluster": """
        broker-api-versions bug-report clients completions config dump-log events export get-offsets groups link
        log-dirs man metadata-shell plan profiles replica-verification status tenants why""",
    "It is a client, and the life has its own": """
        client-compatibility-test console-consumer console-producer console-share-consumer consumer-perf-test
        e2e-latency producer-perf-test share-consumer-perf-test verifiable-consumer verifiable-producer
        verifiable-share-consumer""",
    "It makes or runs nodes, which the faults do": "container dev server sim storage",
    "It needs another system, and has a drill of its own": "captures kubernetes takeover",
    "The set-up or the calm period runs it": "acls cluster",
    "It has no act yet": """
        apply client-metrics consumer-groups dead-letters delegation-tokens features master-keys metadata-quorum roll
        schemas share-groups streams-application-reset streams-groups tables""",
}
