// Package vltavatest starts a Kafka-compatible broker for a test, and makes it fail on request.
//
// It runs the program that the variable VLTAVA names, else the one that this module carries for the platform, else
// vltava on the PATH.
package vltavatest

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
)

// ErrEnded is the error of a command to a cluster that was closed, or whose program has ended.
var ErrEnded = errors.New("vltava: the cluster has ended")

// logLines is how much of each node's log a failed test shows.
const logLines = 40

// running holds the open clusters. A test may keep only an address, and the garbage collector would close the
// program's input.
var running sync.Map

// An Option changes the cluster that Start or New makes.
type Option struct{ arguments []string }

// Nodes sets the number of nodes. The default is one.
func Nodes(count int) Option { return Option{[]string{"--nodes", strconv.Itoa(count)}} }

// Setting sets a property of all nodes.
func Setting(key, value string) Option { return Option{[]string{"--override", key + "=" + value}} }

// From starts the cluster from a copy of a directory that [Cluster.Save] has written.
func From(directory string) Option { return Option{[]string{"--from", directory}} }

// Port sets the port of the first broker. The default is free ports.
func Port(port int) Option { return Option{[]string{"--port", strconv.Itoa(port)}} }

// User creates a SCRAM user. Clients must then log in.
func User(name, password string) Option { return Option{[]string{"--user", name + "=" + password}} }

// Advertise also serves applications in containers, which reach this machine as host.
func Advertise(host string) Option { return Option{[]string{"--advertise", host}} }

// Log sends the nodes' logs to standard error.
func Log() Option { return Option{[]string{"--log"}} }

// A Cluster is nodes on free ports, with their data in a temporary directory. Each method returns when its command has
// taken effect, and may be called from any goroutine.
type Cluster struct {
	Brokers          []string `json:"-"`
	BootstrapServers string   `json:"bootstrap_servers"` // Brokers, joined by commas
	ClusterID        string   `json:"cluster_id"`
	SchemaRegistry   string   `json:"schema_registry"` // a URL, or empty if the registry is turned off
	Directory        string   `json:"directory"`

	// The addresses for containers, with the option Advertise.
	AdvertisedServers        string `json:"advertised_servers"`
	AdvertisedSchemaRegistry string `json:"advertised_schema_registry"`

	close     func() error
	mutex     sync.Mutex
	input     io.Writer
	output    *bufio.Reader
	hasFaults atomic.Bool
}

// Start starts a cluster that ends with the test. If the test fails, it shows the end of the nodes' logs.
func Start(t testing.TB, options ...Option) *Cluster {
	t.Helper()
	cluster, err := New(options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			cluster.showLogs(t)
		}
		if err := cluster.Close(); err != nil {
			t.Error(err)
		}
	})
	return cluster
}

// New starts a cluster outside a test, as in TestMain. It ends with [Cluster.Close], or with this process.
func New(options ...Option) (*Cluster, error) {
	program, err := findProgram()
	if err != nil {
		return nil, err
	}
	process := exec.Command(program, "dev", "--test", "--refuse-unknown")
	for _, option := range options {
		process.Args = append(process.Args, option.arguments...)
	}
	process.Stderr = os.Stderr
	input, inputErr := process.StdinPipe()
	output, outputErr := process.StdoutPipe()
	if err := errors.Join(inputErr, outputErr); err != nil {
		return nil, fmt.Errorf("vltava: %w", err)
	}
	if err := process.Start(); err != nil {
		return nil, fmt.Errorf("vltava: cannot run %s (%w): set VLTAVA to a vltava program", program, err)
	}
	cluster := &Cluster{input: input, output: bufio.NewReader(output)}
	running.Store(cluster, nil)
	cluster.close = sync.OnceValue(func() error {
		defer running.Delete(cluster)
		unused := cluster.checkFaults()
		// The signal also interrupts a command. It fails only if the program has ended, which Wait reports.
		_ = process.Process.Signal(syscall.SIGTERM)
		if err := process.Wait(); err != nil {
			return fmt.Errorf("vltava: %w", err)
		}
		return unused
	})
	if err := cluster.receive(cluster); err != nil {
		_ = cluster.Close()
		if errors.Is(err, ErrEnded) {
			err = fmt.Errorf("vltava: %s ended before it served: see its standard error", program)
		}
		return nil, err
	}
	cluster.Brokers = strings.Split(cluster.BootstrapServers, ",")
	return cluster, nil
}

// Close ends the nodes and removes their files. It is an error if a fault has met no request, unless
// [Cluster.Faults] has listed it, or if that cannot be found out.
func (c *Cluster) Close() error { return c.close() }

// Command sends any command, and decodes the JSON of its answer into answer, unless that is nil.
func (c *Cluster) Command(answer any, words ...string) error {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	return c.ask(answer, words...)
}

func (c *Cluster) checkFaults() error {
	const unknown = "vltava: cannot tell whether requests have met the faults"
	if !c.hasFaults.Load() {
		return nil
	}
	// A command that is still running is interrupted, not waited for.
	if !c.mutex.TryLock() {
		return errors.New(unknown + ": a command has had no answer")
	}
	defer c.mutex.Unlock()
	var answer struct{ Unused []string }
	if err := c.ask(&answer, "fail", "unused"); err != nil {
		return fmt.Errorf("%s: %w", unknown, err)
	}
	if len(answer.Unused) > 0 {
		return errors.New("vltava: no request has met these faults: " + strings.Join(answer.Unused, "; "))
	}
	return nil
}

func (c *Cluster) ask(answer any, words ...string) error {
	if len(words) > 2 && words[0] == "fail" {
		c.hasFaults.Store(true)
	}
	if json.NewEncoder(c.input).Encode(append([]string{}, words...)) != nil {
		return ErrEnded
	}
	return c.receive(answer)
}

func (c *Cluster) receive(answer any) error {
	line, err := c.output.ReadBytes('\n')
	if err != nil {
		return ErrEnded
	}
	var outcome struct {
		OK    bool
		Error string
	}
	switch {
	case json.Unmarshal(line, &outcome) != nil:
		return fmt.Errorf("vltava: not an answer of vltava, so check VLTAVA: %.200q", line)
	case !outcome.OK:
		return errors.New("vltava: " + outcome.Error)
	case answer == nil:
		return nil
	}
	return json.Unmarshal(line, answer)
}

func (c *Cluster) showLogs(t testing.TB) {
	// A cluster that has ended has no logs to show.
	nodes, _ := c.Nodes()
	for _, node := range nodes {
		if log, _ := os.ReadFile(node.Log); len(log) > 0 {
			lines := strings.Split(strings.TrimSpace(string(log)), "\n")
			t.Logf("log of node %d:\n%s", node.ID, strings.Join(lines[max(0, len(lines)-logLines):], "\n"))
		}
	}
}
