package main

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// gap produces one record every 2 ms to each partition for -hold and reports the longest time without an acknowledgement.
func gap(ctx context.Context) map[string]any {
	cl := client(kgo.RequiredAcks(kgo.AllISRAcks()), kgo.ProducerLinger(0), kgo.DefaultProduceTopic(*topic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.RequestTimeoutOverhead(2*time.Second), kgo.ProduceRequestTimeout(5*time.Second))
	defer cl.Close()
	create(ctx, cl, *topic, *parts, *rf)
	for p := range *parts {
		if err := cl.ProduceSync(ctx, &kgo.Record{Partition: int32(p), Value: []byte("x")}).FirstErr(); err != nil {
			fail(err)
		}
	}
	fmt.Fprintln(os.Stderr, "started")
	end := time.Now().Add(*hold)
	var mu sync.Mutex
	last := make([]time.Time, *parts)
	worst := make([]time.Duration, *parts)
	for p := range last {
		last[p] = time.Now()
	}
	var wg sync.WaitGroup
	acked, failed := 0, 0
	for time.Now().Before(end) {
		for p := range *parts {
			wg.Add(1)
			cl.TryProduce(ctx, &kgo.Record{Partition: int32(p), Value: []byte("x")}, func(_ *kgo.Record, err error) {
				mu.Lock()
				if err == nil {
					acked++
					now := time.Now()
					worst[p] = max(worst[p], now.Sub(last[p]))
					last[p] = now
				} else {
					failed++
				}
				mu.Unlock()
				wg.Done()
			})
		}
		time.Sleep(2 * time.Millisecond)
	}
	wg.Wait()
	longest := time.Duration(0)
	for _, w := range worst {
		longest = max(longest, w)
	}
	return map[string]any{"gap_ms": longest.Seconds() * 1e3, "acked": acked, "failed": failed}
}

// control creates one topic after another for -hold and reports the longest time without a success.
func control(ctx context.Context) map[string]any {
	cl := client()
	defer cl.Close()
	create(ctx, cl, *topic, 1, *rf)
	fmt.Fprintln(os.Stderr, "started")
	end, last := time.Now().Add(*hold), time.Now()
	longest, done, failed := time.Duration(0), 0, 0
	for i := 0; last.Before(end) && ctx.Err() == nil; i++ {
		once, cancel := context.WithTimeout(ctx, 2*time.Second)
		res, err := kadm.NewClient(cl).CreateTopics(once, 1, int16(*rf), nil, fmt.Sprintf("%s-%d", *topic, i))
		cancel()
		if err == nil && res.Error() == nil {
			longest, last = max(longest, time.Since(last)), time.Now()
			done++
		} else {
			failed++
		}
		time.Sleep(5 * time.Millisecond)
	}
	longest = max(longest, time.Since(last))
	return map[string]any{"gap_ms": longest.Seconds() * 1e3, "done": done, "failed": failed}
}

// quorum asks who leads the metadata quorum.
func quorum(ctx context.Context) map[string]any {
	cl := client()
	defer cl.Close()
	req := kmsg.NewDescribeQuorumRequest()
	t := kmsg.NewDescribeQuorumRequestTopic()
	t.Topic = "__cluster_metadata"
	t.Partitions = []kmsg.DescribeQuorumRequestTopicPartition{kmsg.NewDescribeQuorumRequestTopicPartition()}
	req.Topics = append(req.Topics, t)
	res := must(req.RequestWith(ctx, cl))
	if len(res.Topics) == 0 || len(res.Topics[0].Partitions) == 0 {
		fail(fmt.Sprint("DescribeQuorum: error ", res.ErrorCode))
	}
	return map[string]any{"leader": res.Topics[0].Partitions[0].LeaderID}
}
