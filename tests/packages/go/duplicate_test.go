// The broker stores a record, but its answer is lost. The producer sends the record again.

package shop

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"vltava/vltavatest"
)

func openShop(t *testing.T, brokers []string) *kgo.Client {
	// Only an idempotent producer numbers its records, so that the broker knows a repeated one.
	if careful {
		return connect(t, brokers)
	}
	return connect(t, brokers, kgo.DisableIdempotentWrite())
}

func TestALostAnswerMakesNoDuplicate(t *testing.T) {
	vltava := vltavatest.Start(t)
	shop := openShop(t, vltava.Brokers)
	check(t, send(t, shop, "orders", "tea"))
	check(t, vltava.Fail("Produce", vltavatest.Rule{Lose: true, Times: 1}))
	check(t, send(t, shop, "orders", "coffee"))
	if orders := readAll(t, vltava.Brokers, "orders"); !slices.Equal(orders, []string{"tea", "coffee"}) {
		t.Errorf("an order was written twice: %v", orders)
	}
}
