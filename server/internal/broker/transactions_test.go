package broker

import (
	"io"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

const (
	exactStream = `{"exact":"` + string(setting.Exact) + `"}`
	queueStream = `{"config":{"retention":"workqueue"}}`
)

// openTransaction adds an undecided record at offset 3. It writes to the closed log, so it needs no coordinator.
func openTransaction(f *fixture) {
	f.wantCode(f.UseTransactions(f.Context(), f.topic()), "")
	name := f.topic().name(0)
	f.restart(func(f *fixture) {
		l, _, err := f.source.Open(f.Context(), name, logdir.OpenOptions{Settings: logdir.Settings{SegmentBytes: 1 << 20}})
		f.must(err)
		b := batchOf(3, 4)
		b.SetProducer(1<<62, 0, 0)
		b.SetTransactional(true)
		f.must(l.Append(f.Context(), logio.WriteGroup{Bytes: b, Base: 3, Next: 4, MaxTimestamp: b.MaxTimestamp()}))
		f.must(l.Close(f.Context()))
	})
}

func endTransaction(commit bool) step {
	return func(f *fixture) {
		openTransaction(f)
		transactions := f.part(0).Transactions()
		_, fault := transactions.EndUnended(f.Context(), transactions.Open()[0], commit)
		f.wantCode(fault, "")
	}
}

func TestStreamsWithRemovalsRefuseTransactionsAndTiering(t *testing.T) {
	for name, row := range map[string]struct {
		name, stream                string
		hasTransactions, isTierable bool
	}{
		"topic":                          {"t", "", true, true},
		"plain stream":                   {"t", `{"config":{"retention":"limits"}}`, true, true},
		"work queue":                     {"t", queueStream, false, false},
		"interest stream":                {"t", `{"config":{"retention":"interest"}}`, false, false},
		"message limit":                  {"t", `{"config":{"max_msgs":1}}`, false, false},
		"deleted messages":               {"t", exactStream, true, false},
		"key-value store":                {"KV_t", exactStream, false, false},
		"object store":                   {"OBJ_t", exactStream, false, false},
		"topic with the name of a store": {"KV_t", "", true, true},
		"internal":                       {GroupsTopic, "", true, false},
	} {
		topic := &Topic{Meta: catalog.Topic{Name: row.name, Stream: []byte(row.stream)}}
		deriveSettings(&topic.Set, &topic.Meta)
		equal(t, name+": accepts transactions", topic.CheckTransactions() == nil, row.hasTransactions)
		equal(t, name+": can be tiered", checkTierable(row.name, topic.Meta.Stream) == nil, row.isTierable)
	}
}

func TestUseTransactionsSucceedsOnlyWithDurableFlag(t *testing.T) {
	for name, row := range map[string]struct {
		away, askErr error
		want         errcode.Code
	}{
		"metadata store":       {nil, nil, ""},
		"disks of all brokers": {io.EOF, nil, ""},
		"one broker fails":     {io.EOF, io.EOF, errcode.MetadataUnavailable},
	} {
		runRow(t, name, func(f *fixture) {
			joinCluster(f)
			f.create("")
			f.cluster.state = ClusterState{Level: LevelMin, Away: row.away, Members: []Member{runningMember(2)}}
			f.cluster.askErr = row.askErr
			f.source.linkErr = row.away
			f.wantCode(f.UseTransactions(f.Context(), f.topic()), row.want)
			equal(f, "flag of the partition", f.part(0).UsesTransactions(), row.want == "")
			f.source.linkErr = nil
			f.restart()
			equal(f, "flag after a restart", f.topic().UsesTransactions(), row.want == "")
			equal(f, "flag in a later read", f.stored().Transactions, row.want == "")
		})
	}
}
