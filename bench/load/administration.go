package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// ready polls from before the broker is started until a Metadata answer and until an acknowledged record.
func ready(ctx context.Context) map[string]any {
	start := time.Now()
	for {
		c, err := net.DialTimeout("tcp", strings.Split(*bootstrap, ",")[0], time.Second)
		if err == nil {
			c.Close()
			break
		}
		if ctx.Err() != nil {
			fail("never listened")
		}
		time.Sleep(time.Millisecond)
	}
	listening := time.Since(start)
	for ; ; time.Sleep(time.Millisecond) {
		cl := client(kgo.DisableIdempotentWrite())
		_, err := kadm.NewClient(cl).CreateTopic(ctx, 1, int16(*rf), nil, *topic)
		if err == nil || errors.Is(err, kerr.TopicAlreadyExists) {
			if err := cl.ProduceSync(ctx, &kgo.Record{Topic: *topic, Value: []byte("x")}).FirstErr(); err != nil {
				fail(err)
			}
			cl.Close()
			break
		}
		cl.Close()
		if ctx.Err() != nil {
			fail(err)
		}
	}
	return map[string]any{"listening_ms": listening.Seconds() * 1e3, "acked_ms": time.Since(start).Seconds() * 1e3}
}

// topics creates n topics of p partitions in one request and waits until every partition shows a leader.
func topics(ctx context.Context) map[string]any {
	cl := client()
	defer cl.Close()
	names := make([]string, *count)
	for i := range names {
		names[i] = fmt.Sprintf("%s-%d", *topic, i)
	}
	start := time.Now()
	res, err := kadm.NewClient(cl).CreateTopics(ctx, int32(*parts), int16(*rf), nil, names...)
	if err != nil {
		fail(err)
	}
	if err := res.Error(); err != nil {
		return map[string]any{"error": err.Error(), "s": time.Since(start).Seconds()}
	}
	created := time.Since(start)
	for {
		md, err := kadm.NewClient(cl).Metadata(ctx, names...)
		led := 0
		if err == nil {
			md.Topics.EachPartition(func(p kadm.PartitionDetail) {
				if p.Err == nil && p.Leader >= 0 {
					led++
				}
			})
		}
		if led == *count**parts {
			break
		}
		if ctx.Err() != nil {
			fail("leaders missing")
		}
		time.Sleep(2 * time.Millisecond)
	}
	return map[string]any{"answered_s": created.Seconds(), "led_s": time.Since(start).Seconds()}
}

// group starts n members, waits until all partitions are owned, then stops one member and waits again.
func group(ctx context.Context) map[string]any {
	admin := client()
	defer admin.Close()
	create(ctx, admin, *topic, *parts, *rf)
	var owned atomic.Int64
	name := fmt.Sprintf("%s-%d", *topic, time.Now().UnixNano())
	member := func() *kgo.Client {
		opts := []kgo.Opt{kgo.ConsumerGroup(name), kgo.ConsumeTopics(*topic), kgo.Balancers(kgo.CooperativeStickyBalancer()),
			kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, m map[string][]int32) { owned.Add(int64(len(m[*topic]))) }),
			kgo.OnPartitionsRevoked(func(_ context.Context, _ *kgo.Client, m map[string][]int32) { owned.Add(-int64(len(m[*topic]))) }),
			kgo.OnPartitionsLost(func(_ context.Context, _ *kgo.Client, m map[string][]int32) { owned.Add(-int64(len(m[*topic]))) })}
		c := context.Background()
		if *protocol == "consumer" {
			c = context.WithValue(c, "opt_in_kafka_next_gen_balancer_beta", true)
		}
		cl := client(append(opts, kgo.WithContext(c))...)
		go func() {
			for !cl.PollFetches(ctx).IsClientClosed() && ctx.Err() == nil {
			}
		}()
		return cl
	}
	settled := func(from time.Time) float64 {
		for owned.Load() != int64(*parts) {
			if ctx.Err() != nil {
				fail(fmt.Sprintf("owned %d of %d", owned.Load(), *parts))
			}
			time.Sleep(time.Millisecond)
		}
		return time.Since(from).Seconds()
	}
	start := time.Now()
	members := make([]*kgo.Client, *count)
	for i := range members {
		members[i] = member()
	}
	joined := settled(start)
	time.Sleep(2 * time.Second)
	joined = max(joined, settled(start)-2)
	start = time.Now()
	members[0].Close()
	left := settled(start)
	for _, m := range members[1:] {
		go m.Close()
	}
	time.Sleep(500 * time.Millisecond)
	return map[string]any{"join_s": joined, "leave_s": left}
}
