// Five clients of franz-go with default settings, for drills/mirror_switch.py. See moving_clients.py for the lines.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

var (
	ctx    = context.Background()
	isOver atomic.Bool
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func client(role string, more ...kgo.Opt) *kgo.Client {
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(must(os.ReadFile(os.Args[2])))
	return must(kgo.NewClient(append(more,
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ClientID("go-"+role),
		kgo.DialTLSConfig(&tls.Config{RootCAs: trusted}),
		kgo.SASL(scram.Auth{User: "app", Pass: os.Args[3]}.AsSha256Mechanism()),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, func() string { return role + " " })),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))...))
}

func record(role string, number int) *kgo.Record {
	return &kgo.Record{Topic: "go-" + role, Partition: int32(number % 2), Value: fmt.Append(nil, number)}
}

func idempotent() {
	producer := client("idempotent")
	for number := 0; !isOver.Load(); number++ {
		producer.Produce(ctx, record("idempotent", number), func(_ *kgo.Record, err error) {
			if err != nil {
				fmt.Println("idempotent error", err)
			} else {
				fmt.Println("idempotent ok", number)
			}
		})
		time.Sleep(200 * time.Millisecond)
	}
	fmt.Println("idempotent done", producer.Flush(ctx))
}

func transactional() {
	producer := client("transactional", kgo.TransactionalID("go"))
	for number := 0; !isOver.Load(); number += 2 {
		if err := producer.BeginTransaction(); err != nil {
			fmt.Println("transactional fatal", err)
			return
		}
		err := producer.ProduceSync(ctx, record("transactional", number), record("transactional", number+1)).FirstErr()
		if err == nil {
			err = producer.EndTransaction(ctx, kgo.TryCommit)
		}
		if err == nil {
			fmt.Printf("transactional ok %d\ntransactional ok %d\n", number, number+1)
		} else {
			fmt.Println("transactional error", err, producer.EndTransaction(ctx, kgo.TryAbort))
		}
		time.Sleep(500 * time.Millisecond)
	}
	fmt.Println("transactional done")
}

func read(role string, more ...kgo.Opt) {
	consumer := client(role, append(more, kgo.ConsumeTopics("go-idempotent"))...)
	for {
		fetches := consumer.PollFetches(ctx)
		fetches.EachError(func(_ string, _ int32, err error) { fmt.Println(role, "error", err) })
		fetches.EachRecord(func(one *kgo.Record) { fmt.Println(role, "ok", string(one.Value)) })
	}
}

func main() {
	go idempotent()
	go transactional()
	go read("classic", kgo.ConsumerGroup("go-classic"))
	go read("consumer", kgo.ConsumerGroup("go-consumer"), kgo.ServerSideBalancer())
	go read("assigned")
	must(os.Stdin.Read(make([]byte, 1)))
	isOver.Store(true)
	must(io.ReadAll(os.Stdin))
}
