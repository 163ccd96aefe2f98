package shop

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"vltava/vltavatest"
)

func TestAnOrderIsStored(t *testing.T) {
	vltava := vltavatest.Start(t)
	client, err := kgo.NewClient(kgo.SeedBrokers(vltava.Brokers...), kgo.AllowAutoTopicCreation())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte("tea")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
}
