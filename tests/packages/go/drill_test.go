// The Go side of scripts/packages-drill.

package shop

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"vltava/vltavatest"
)

func TestDrillMany(t *testing.T) {
	for number := range 200 {
		t.Run(strconv.Itoa(number), func(t *testing.T) {
			t.Parallel()
			vltava := vltavatest.Start(t)
			// A second test on the same broker could not create the topic.
			check(t, vltava.CreateTopic(vltavatest.Topic{Name: "mine"}))
			check(t, send(t, connect(t, vltava.Brokers), "mine", t.Name()))
			equal(t, readAll(t, vltava.Brokers, "mine"), t.Name())
		})
	}
}

func TestDrillTiming(t *testing.T) {
	for _, nodes := range slices.Repeat([]int{1, 3}, 21) {
		t.Run(strconv.Itoa(nodes), func(t *testing.T) {
			began := time.Now()
			vltava := vltavatest.Start(t, vltavatest.Nodes(nodes))
			check(t, vltava.CreateTopic(vltavatest.Topic{Name: "orders"}))
			check(t, send(t, connect(t, vltava.Brokers, kgo.ProducerLinger(0)), "orders", "tea"))
			fmt.Printf("nodes=%d ms=%d\n", nodes, time.Since(began).Milliseconds())
		})
	}
}
