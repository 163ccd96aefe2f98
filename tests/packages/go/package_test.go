// Each method of the installed module, and its errors.

package shop

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
	"weak"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"vltava/vltavatest"
)

func equal[T comparable](t *testing.T, got []T, want ...T) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func mentions(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("the error %v does not mention %q", err, text)
	}
}

func TestPackageNodesAndLeaders(t *testing.T) {
	vltava := vltavatest.Start(t, vltavatest.Nodes(3))
	check(t, vltava.CreateTopic(vltavatest.Topic{Name: "orders", Partitions: 2, Replicas: 3}))
	for _, node := range []int{2, 3} {
		check(t, vltava.Lead("orders", 1, node))
		leader, err := vltava.Leader("orders", 1)
		check(t, err)
		equal(t, []int{leader}, node)
	}
	var states []string
	for _, step := range []func(int) error{vltava.Pause, vltava.Resume, vltava.Stop, vltava.Start, vltava.Kill} {
		check(t, step(2))
		nodes, err := vltava.Nodes()
		check(t, err)
		equal(t, vltava.Brokers, nodes[0].Address, nodes[1].Address, nodes[2].Address)
		states = append(states, nodes[1].State)
	}
	equal(t, states, "paused", "running", "down", "running", "down")
}

func TestPackageFaults(t *testing.T) {
	vltava := vltavatest.Start(t)
	hits := func() (hits []int) {
		faults, err := vltava.Faults()
		check(t, err)
		for _, fault := range faults {
			hits = append(hits, fault.Hits)
		}
		return hits
	}
	producer := connect(t, vltava.Brokers, kgo.ClientID("my shop"))
	check(t, vltava.Fail("Produce", vltavatest.Rule{Error: "INVALID_RECORD", Topic: "orders", Client: "my shop", Times: 1}))
	if err := send(t, producer, "orders", "tea"); !errors.Is(err, kerr.InvalidRecord) {
		t.Errorf("the error is %v", err)
	}
	check(t, vltava.Fail("Produce", vltavatest.Rule{Delay: 10 * time.Millisecond}))
	check(t, vltava.Fail("Fetch", vltavatest.Rule{Drop: true}))
	check(t, send(t, producer, "orders", "coffee"))
	equal(t, hits(), 1, 1, 0)
	check(t, vltava.ClearFaults())
	equal(t, hits())
}

func TestPackageSavedStateStartsAndExpires(t *testing.T) {
	first, saved := vltavatest.Start(t), t.TempDir()
	check(t, first.CreateTopic(vltavatest.Topic{Name: "orders", Settings: map[string]string{"retention.ms": "86400000"}}))
	check(t, send(t, connect(t, first.Brokers), "orders", "tea"))
	check(t, first.Save(saved))
	vltava := vltavatest.Start(t, vltavatest.From(saved))
	equal(t, readAll(t, vltava.Brokers, "orders"), "tea")
	check(t, vltava.ExpireTopic("orders", 48*time.Hour))
	equal(t, readAll(t, vltava.Brokers, "orders"))
}

func TestPackageWrongCommandAndClose(t *testing.T) {
	vltava := vltavatest.Start(t)
	mentions(t, vltava.Fail("Produce", vltavatest.Rule{}), "lose")
	nodes, err := vltava.Nodes()
	check(t, err)
	check(t, vltava.Close())
	for _, path := range []string{fmt.Sprintf("/proc/%d", nodes[0].PID), vltava.Directory} {
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s is left", path)
		}
	}
	if err := vltava.Kill(1); !errors.Is(err, vltavatest.ErrEnded) {
		t.Errorf("the error is %v", err)
	}
}

func TestPackageFailedStartSaysWhy(t *testing.T) {
	_, err := vltavatest.New(vltavatest.Setting("num.partitions", "many"))
	mentions(t, err, "num.partitions")
	for program, text := range map[string]string{"/no/program": "set VLTAVA", "false": "ended before it served"} {
		t.Setenv("VLTAVA", program)
		_, err = vltavatest.New()
		mentions(t, err, text)
	}
}

func TestPackageOutlivesGarbageCollection(t *testing.T) {
	vltava, err := vltavatest.New()
	check(t, err)
	pointer := weak.Make(vltava)
	runtime.GC()
	if pointer.Value() == nil {
		t.Fatal("the cluster was collected, with the program's input")
	}
	check(t, pointer.Value().Close())
}

func TestPackageOptionsAndUnusedFault(t *testing.T) {
	_, err := vltavatest.New(vltavatest.Setting("num.partition", "3"))
	mentions(t, err, "did you mean")
	vltava, err := vltavatest.New(vltavatest.User("ann", "secret"), vltavatest.Advertise("127.0.0.1"))
	check(t, err)
	for login, status := range map[string]int{"//": 401, "//ann:secret@": 200} {
		answer, err := http.Get(strings.Replace(vltava.AdvertisedSchemaRegistry, "//", login, 1) + "/subjects")
		check(t, err)
		check(t, answer.Body.Close())
		equal(t, []int{answer.StatusCode}, status)
	}
	check(t, vltava.Fail("Produce", vltavatest.Rule{Lose: true, Topic: "odrers", Partition: vltavatest.Partition(0)}))
	mentions(t, vltava.Close(), "no request has met these faults: Produce lose topic=odrers partition=0")
}

func TestPackageFaultThatCannotBeChecked(t *testing.T) {
	vltava, err := vltavatest.New()
	check(t, err)
	check(t, vltava.Fail("Produce", vltavatest.Rule{Lose: true}))
	nodes, err := vltava.Nodes()
	check(t, err)
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", nodes[0].PID))
	check(t, err)
	program, err := strconv.Atoi(strings.Fields(string(stat))[3])
	check(t, err)
	check(t, syscall.Kill(program, syscall.SIGTERM))
	for err == nil {
		_, err = vltava.Nodes()
	}
	mentions(t, vltava.Close(), "cannot tell whether")
}
