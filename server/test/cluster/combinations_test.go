package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const combinationsPage = "../../../docs/reference/feature-combinations.md"

// topicFeature is a row and a column of the manual's table. A feature without a setting or a field is turned on by its
// first use.
type topicFeature struct {
	settings     string // of TOPIC CREATE and TOPIC ALTER
	shown        string // what TOPIC INFO shows for the settings
	fields       string // of a stream's configuration, as JSON
	onlyAtCreate bool
	use          func(*combinedTopic) error
}

var topicFeatures = map[string]topicFeature{
	"Several partitions": {settings: "partitions=2", shown: `"partition":1`},
	"Replication":        {settings: "replicas=2", shown: `"replicas":2`},
	"Memory storage":     {settings: "storage=memory replicas=1 retention.bytes=1MiB", shown: `"storage":"memory"`, onlyAtCreate: true},
	"Transactions":       {use: (*combinedTopic).commitTransaction},
	"Tiered storage":     {settings: "tier=on", shown: `"tier":"on"`},
	"Compaction":         {settings: "cleanup=compact", shown: `"cleanup":"compact"`},
	"Stream limits":      {fields: `{"max_age":3600000000000}`},
	"Key-value store":    {fields: `{"max_msgs_per_subject":5,"allow_rollup_hdrs":true,"deny_delete":true,"discard":"new"}`},
	"Work queue":         {fields: `{"retention":"workqueue"}`, onlyAtCreate: true},
	"Scheduled messages": {fields: `{"allow_msg_schedules":true}`},
	"Atomic batches":     {fields: `{"allow_atomic":true}`, use: (*combinedTopic).commitBatch},
}

// combinedTopic is a topic that gets one feature after another.
type combinedTopic struct {
	t      *testing.T
	broker *testcluster.Broker
	nats   *nats.Conn
	name   string
	prefix string // of the subjects that it records
	exists bool
}

func (c *combinedTopic) enable(f topicFeature) error {
	var err error
	switch {
	case f.fields != "":
		err = c.configureStream(f.fields)
	case !c.exists:
		err = c.ask(fmt.Sprintf("TOPIC CREATE %s subjects=%s.> %s", c.name, c.prefix, f.settings))
	case f.settings != "":
		err = c.ask(fmt.Sprintf("TOPIC ALTER %s %s accept_reorder=true", c.name, f.settings))
	}
	c.exists = true
	if err != nil {
		return err
	}
	return c.check(f)
}

// check uses a feature. The server may reject the use, but it must not have dropped the feature silently.
func (c *combinedTopic) check(f topicFeature) error {
	if info := scenario.Query(c.broker, "TOPIC INFO "+c.name); !strings.Contains(info, f.shown) {
		c.t.Errorf("the topic lacks %s: %s", f.shown, info)
	}
	if f.use == nil {
		return nil
	}
	return f.use(c)
}

func (c *combinedTopic) ask(requests ...string) error {
	connection := c.broker.Line()
	for _, request := range requests {
		if reply := connection.Ask(request); !strings.HasPrefix(reply, "+OK") {
			return errors.New(reply)
		}
	}
	return nil
}

func (c *combinedTopic) configureStream(fields string) error {
	js, err := scenario.NewJetStream(c.nats)
	scenario.Must(c.t, err)
	config := jetstream.StreamConfig{Name: c.name, Subjects: []string{c.prefix + ".>"}}
	if c.exists {
		stream, err := js.Stream(c.t.Context(), c.name)
		scenario.Must(c.t, err)
		config = stream.CachedInfo().Config
		if config.MaxAge > time.Hour { // the default retention of a topic, which an update would turn into a stream limit
			config.MaxAge = 0
		}
	}
	scenario.Must(c.t, json.Unmarshal([]byte(fields), &config))
	_, err = js.CreateOrUpdateStream(c.t.Context(), config)
	return err
}

func (c *combinedTopic) commitTransaction() error {
	return c.ask("BEGIN", "SEND "+c.prefix+".a value", "COMMIT")
}

func (c *combinedTopic) commitBatch() error {
	if reply := scenario.SendBatch(c.nats, scenario.AtomicBatch("id", c.prefix+".a=one", c.prefix+".a=two")...); !strings.HasPrefix(reply, "id: 2 ") {
		return errors.New(reply)
	}
	return nil
}

// combine returns the server's reason if the topic cannot use both features.
func (c *combinedTopic) combine(first, second topicFeature) error {
	scenario.Must(c.t, c.enable(first))
	if err := c.enable(second); err != nil {
		return err
	}
	return c.check(first)
}

// listedPair is a cell of the manual's table.
type listedPair struct {
	first, second string
	combines      bool
}

func listedPairs(t *testing.T) (pairs []listedPair) {
	introduction, _, _ := strings.Cut(manual.Read(t, combinationsPage), "\n## ")
	var rows [][]string
	for line := range strings.Lines(introduction) {
		if strings.HasPrefix(line, "| ") {
			rows = append(rows, strings.Split(strings.Trim(line, "| \n"), " | "))
		}
	}
	columns := rows[0]
	if !slices.Equal(slices.Sorted(slices.Values(columns)), slices.Sorted(maps.Keys(topicFeatures))) {
		t.Fatal("the page has other features than the test:", columns)
	}
	cell := func(row, column int) string { return rows[1+row][1+column] }
	for i, first := range columns {
		for j, second := range columns {
			if rows[1+i][0] != first || cell(i, j) != cell(j, i) {
				t.Errorf("the table is not symmetric for %s and %s", first, second)
			}
			if cell(i, j) != "–" {
				pairs = append(pairs, listedPair{first, second, cell(i, j) == "Yes"})
			}
		}
	}
	return pairs
}

// TestManualListsTheFeaturesThatCombine enables each pair of features in both orders.
func TestManualListsTheFeaturesThatCombine(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		options := scenario.Options(2)
		options.Bucket = membucket.New()
		broker := sim.Start(t, options).Brokers[0]
		connection := scenario.DialNATS(t, broker)
		for i, pair := range listedPairs(t) {
			first, second := topicFeatures[pair.first], topicFeatures[pair.second]
			if second.onlyAtCreate && !first.onlyAtCreate {
				continue
			}
			topic := combinedTopic{t: t, broker: broker, nats: connection, name: fmt.Sprint("T", i), prefix: fmt.Sprint("t", i)}
			if pair.first == "Key-value store" || pair.second == "Key-value store" {
				topic.prefix = "$KV." + topic.name
				topic.name = "KV_" + topic.name
			}
			if err := topic.combine(first, second); (err == nil) != pair.combines {
				t.Errorf("the page says %+v, and the server returns %v", pair, err)
			}
		}
	})
}
