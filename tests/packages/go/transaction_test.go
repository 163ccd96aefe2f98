// The broker dies in a transaction, and returns after the transaction's timeout. Acknowledged records are aborted.

package shop

import (
	"slices"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"vltava/vltavatest"
)

func transfer(t *testing.T, brokers []string, afterFirstWrite func()) (err error) {
	entries, written := []string{"debit", "credit"}, 0
	var first sync.Once
	attempt := func(producer *kgo.Client) error {
		defer producer.Close()
		if err := producer.BeginTransaction(); err != nil {
			return err
		}
		for _, entry := range entries[written:] {
			if err := send(t, producer, "ledger", entry); err != nil {
				return err
			}
			written++
			first.Do(afterFirstWrite)
		}
		return producer.EndTransaction(t.Context(), kgo.TryCommit)
	}
	for range 5 {
		if err = attempt(connect(t, brokers, kgo.TransactionalID("transfer"))); err == nil {
			break
		}
		// In a transaction an acknowledgement promises nothing: begin again with the first entry.
		if careful {
			written = 0
		}
	}
	return err
}

func TestATransferIsWholeAfterACrash(t *testing.T) {
	vltava := vltavatest.Start(t)
	check(t, transfer(t, vltava.Brokers, func() {
		check(t, vltava.Kill(1))
		check(t, vltava.Start(1))
		check(t, vltava.ExpireTransaction("transfer"))
	}))
	if ledger := readAll(t, vltava.Brokers, "ledger"); !slices.Equal(ledger, []string{"debit", "credit"}) {
		t.Errorf("the transfer is not whole: %v", ledger)
	}
}
