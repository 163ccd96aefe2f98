// Helpers of the examples.

package shop

import (
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// With APP=naive each application makes its usual mistake, and its test fails.
var careful = os.Getenv("APP") != "naive"

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect makes a client that ends with the test. Short waits between attempts keep the tests quick.
func connect(t *testing.T, brokers []string, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(options,
		kgo.SeedBrokers(brokers...),
		kgo.AllowAutoTopicCreation(),
		kgo.MetadataMinAge(50*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 50 * time.Millisecond }),
	)...)
	check(t, err)
	t.Cleanup(client.Close)
	return client
}

// send writes a record, and waits for its acknowledgement.
func send(t *testing.T, client *kgo.Client, topic, value string) error {
	return client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr()
}

// readAll returns the committed records of a topic with one partition. A last record marks the end, so no timeout has to.
func readAll(t *testing.T, brokers []string, topic string) (values []string) {
	t.Helper()
	check(t, send(t, connect(t, brokers), topic, "end"))
	consumer := connect(t, brokers, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for {
		fetches := consumer.PollFetches(t.Context())
		check(t, fetches.Err())
		for _, record := range fetches.Records() {
			if string(record.Value) == "end" {
				return values
			}
			values = append(values, string(record.Value))
		}
	}
}
