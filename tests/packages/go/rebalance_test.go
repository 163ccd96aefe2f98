// A consumer loses its partition between its work and its commit. The record is delivered again.

package shop

import (
	"strconv"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"vltava/vltavatest"
)

// An account stands for a database, which changes the balance and the offset in one transaction.
type account struct {
	balance    int
	nextOffset int64
}

func (a *account) book(amount int, offset int64) {
	if careful && offset < a.nextOffset {
		return
	}
	a.balance += amount
	a.nextOffset = offset + 1
}

func bookNextPayment(t *testing.T, brokers []string, account *account, beforeFirstCommit func()) {
	// With the default balancer, a lone member that gets its partition back would keep its position.
	consumer := connect(t, brokers, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("payments"),
		kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(), kgo.Balancers(kgo.RangeBalancer()))
	defer consumer.AllowRebalance()
	var first sync.Once
	for {
		for _, payment := range consumer.PollFetches(t.Context()).Records() {
			amount, err := strconv.Atoi(string(payment.Value))
			check(t, err)
			account.book(amount, payment.Offset)
			first.Do(beforeFirstCommit)
			// After a refused commit the consumer joins again, and goes on from the last committed offset.
			if consumer.CommitRecords(t.Context(), payment) == nil {
				return
			}
		}
		consumer.AllowRebalance()
	}
}

func TestARebalanceBooksNoPaymentTwice(t *testing.T) {
	vltava := vltavatest.Start(t)
	check(t, send(t, connect(t, vltava.Brokers), "payments", "100"))
	var account account
	bookNextPayment(t, vltava.Brokers, &account, func() { check(t, vltava.ExpireGroup("billing")) })
	if account.balance != 100 {
		t.Errorf("a payment was booked twice: the balance is %d", account.balance)
	}
}
