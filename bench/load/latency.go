package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// pause sleeps to within some ten microseconds; time.Sleep rounds up to the poller's millisecond.
func pause(d time.Duration) {
	ts := syscall.NsecToTimespec(d.Nanoseconds())
	syscall.Nanosleep(&ts, nil)
}

// latency sends at a fixed rate; both figures count from the intended send time.
func latency(ctx context.Context) map[string]any {
	cl := client(kgo.DisableIdempotentWrite(), kgo.ProducerLinger(0), kgo.DefaultProduceTopic(*topic), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MaxBufferedRecords(1<<20))
	defer cl.Close()
	create(ctx, cl, *topic, *parts, *rf)
	offsets := map[string]map[int32]kgo.Offset{*topic: {}}
	for p := range *parts {
		offsets[*topic][int32(p)] = kgo.NewOffset().AtEnd()
	}
	consumer := client(kgo.ConsumePartitions(offsets), kgo.FetchMaxWait(500*time.Millisecond))
	defer consumer.Close()
	start := time.Now().Add(1500 * time.Millisecond)
	warm := *rate // the first second is not counted
	var e2e []int64
	done := make(chan struct{})
	go func() {
		defer close(done)
		seen := 0
		for seen < *count+warm && ctx.Err() == nil {
			consumer.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
				now := time.Since(start).Nanoseconds()
				if i := int(binary.BigEndian.Uint64(r.Value[8:])); i >= warm {
					e2e = append(e2e, now-int64(binary.BigEndian.Uint64(r.Value)))
				}
				seen++
			})
		}
	}()
	acked := make([]int64, *count+warm)
	var wg sync.WaitGroup
	var failed atomic.Int64
	interval := time.Second / time.Duration(*rate)
	for i := range *count + warm {
		intended := time.Duration(i) * interval
		if wait := intended - time.Since(start); wait > 0 {
			pause(wait)
		}
		v := make([]byte, max(*size, 16))
		binary.BigEndian.PutUint64(v, uint64(intended.Nanoseconds()))
		binary.BigEndian.PutUint64(v[8:], uint64(i))
		wg.Add(1)
		cl.Produce(ctx, &kgo.Record{Value: v, Partition: int32(i % *parts)}, func(_ *kgo.Record, err error) {
			if err != nil {
				failed.Add(1)
			}
			acked[i] = (time.Since(start) - intended).Nanoseconds()
			wg.Done()
		})
	}
	wg.Wait()
	if failed.Load() > 0 {
		fail(fmt.Sprint(failed.Load(), " records failed"))
	}
	select {
	case <-done:
	case <-time.After(10 * time.Second):
		fail("records missing at the consumer")
	}
	return map[string]any{"produce": quantiles(acked[warm:]), "e2e": quantiles(e2e)}
}
