// One method for each command of `vltava dev --test`, which checks them itself.

package vltavatest

import (
	"fmt"
	"path/filepath"
	"strconv"
	"time"
)

// A Node is a node of the cluster.
type Node struct {
	ID      int
	Address string
	State   string // "running", "paused" or "down"
	PID     int    // 0 while it is down
	Log     string // the path of its log file, or empty with the option Log
}

// A Rule says how requests fail, by exactly one of its first four fields. The others narrow it, unless they are zero.
type Rule struct {
	Error string        // answer with this error, such as "NOT_ENOUGH_REPLICAS", and do no work
	Lose  bool          // do the work, and close the connection instead of answering
	Drop  bool          // do no work, and never answer
	Delay time.Duration // wait, then do the work

	Topic     string
	Client    string // a client id
	Times     int
	Partition *int // of Topic; see [Partition]
}

// Partition makes the field of a [Rule] for one partition.
func Partition(index int) *int { return &index }

// A Fault is a rule that [Cluster.Fail] has added, and the number of requests that it has hit.
type Fault struct {
	ID   int
	Rule string
	Hits int
}

// A Topic describes a new topic. Fields that are zero get the cluster's defaults.
type Topic struct {
	Name       string
	Partitions int
	Replicas   int
	Settings   map[string]string
}

// Nodes returns the nodes as they are now. Their ids begin at 1.
func (c *Cluster) Nodes() ([]Node, error) {
	var answer struct{ Nodes []Node }
	err := c.Command(&answer, "nodes")
	return answer.Nodes, err
}

// Kill ends a node as a crash does.
func (c *Cluster) Kill(node int) error { return c.Command(nil, "kill", strconv.Itoa(node)) }

// Stop shuts a node down in order.
func (c *Cluster) Stop(node int) error { return c.Command(nil, "stop", strconv.Itoa(node)) }

// Pause freezes a node. Its connections stay open.
func (c *Cluster) Pause(node int) error { return c.Command(nil, "pause", strconv.Itoa(node)) }

// Resume lets a paused node go on.
func (c *Cluster) Resume(node int) error { return c.Command(nil, "resume", strconv.Itoa(node)) }

// Start starts a node again, with its data and its port.
func (c *Cluster) Start(node int) error { return c.Command(nil, "start", strconv.Itoa(node)) }

// Fail makes requests of an API, such as "Produce", fail.
func (c *Cluster) Fail(api string, rule Rule) error {
	words := appendPair([]string{"fail", api}, "error", rule.Error)
	if rule.Lose {
		words = append(words, "lose")
	}
	if rule.Drop {
		words = append(words, "drop")
	}
	if rule.Delay != 0 {
		words = appendPair(words, "delay", milliseconds(rule.Delay))
	}
	words = appendPair(words, "topic", rule.Topic)
	if rule.Partition != nil {
		words = append(words, "partition="+strconv.Itoa(*rule.Partition))
	}
	words = appendPair(words, "client", rule.Client)
	words = appendPair(words, "times", rule.Times)
	return c.Command(nil, words...)
}

// Faults returns the rules of [Cluster.Fail] in the order of their addition, also those that are used up.
func (c *Cluster) Faults() ([]Fault, error) {
	var answer struct{ Rules []Fault }
	err := c.Command(&answer, "fail")
	return answer.Rules, err
}

// ClearFaults removes all rules of [Cluster.Fail].
func (c *Cluster) ClearFaults() error { return c.Command(nil, "fail", "none") }

// CreateTopic creates a topic, and returns when it takes records.
func (c *Cluster) CreateTopic(topic Topic) error {
	words := appendPair([]string{"topic", topic.Name}, "partitions", topic.Partitions)
	words = appendPair(words, "replicas", topic.Replicas)
	for key, value := range topic.Settings {
		words = append(words, key+"="+value)
	}
	return c.Command(nil, words...)
}

// Leader returns the node that leads a partition, or 0 if none does.
func (c *Cluster) Leader(topic string, partition int) (int, error) {
	var answer struct{ Leader int }
	err := c.Command(&answer, "leader", fmt.Sprintf("%s-%d", topic, partition))
	return answer.Leader, err
}

// Lead makes a node the leader of a partition.
func (c *Cluster) Lead(topic string, partition, node int) error {
	return c.Command(nil, "lead", fmt.Sprintf("%s-%d", topic, partition), strconv.Itoa(node))
}

// ExpireGroup ends the sessions of all members of a group, which forces a rebalance.
func (c *Cluster) ExpireGroup(group string) error { return c.Command(nil, "expire", "group", group) }

// ExpireTransaction aborts an open transaction as its timeout does.
func (c *Cluster) ExpireTransaction(transactionalID string) error {
	return c.Command(nil, "expire", "transaction", transactionalID)
}

// ExpireTopic runs retention and compaction once, as if age had passed.
func (c *Cluster) ExpireTopic(topic string, age time.Duration) error {
	return c.Command(nil, "expire", "topic", topic, milliseconds(age))
}

// Save copies the cluster's data into a new or empty directory, for [From]. The nodes restart.
func (c *Cluster) Save(directory string) error {
	path, err := filepath.Abs(directory)
	if err != nil {
		return err
	}
	return c.Command(nil, "save", path)
}

// appendPair appends key=value, unless the value is zero.
func appendPair[T comparable](words []string, key string, value T) []string {
	var zero T
	if value == zero {
		return words
	}
	return append(words, fmt.Sprintf("%s=%v", key, value))
}

func milliseconds(duration time.Duration) string { return fmt.Sprintf("%dms", duration.Milliseconds()) }
