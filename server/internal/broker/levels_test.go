package broker

import (
	"errors"
	"log/slog"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestFirstUserNeedsTheSecurityLevel(t *testing.T) {
	store, err := embedded.Open(embedded.Options{Path: filepath.Join(t.TempDir(), "meta"), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	levels := &Levels{peers: &Peers{cluster: struct{ Cluster }{}}}
	for level, want := range map[int]error{GrowthLevel: errcode.Of(errcode.NotSupported), SecurityLevel: nil} {
		if _, err := store.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: "/cluster/level", Value: []byte(strconv.Itoa(level))}}}); err != nil {
			t.Fatal(err)
		}
		if err := levels.checkFirstUser(t.Context(), store); !errors.Is(err, want) {
			t.Errorf("level %d: %v", level, err)
		}
	}
}

// clusterOfLevel is a cluster that only reports its level.
type clusterOfLevel struct {
	Cluster
	level int
}

func (c clusterOfLevel) ClusterState() ClusterState { return ClusterState{Level: c.level} }

func TestIdempotenceWaitsForTheLevelOfTheCluster(t *testing.T) {
	levels := &Levels{peers: &Peers{}}
	for _, level := range []int{1, 1, 2} {
		levels.peers.cluster = clusterOfLevel{level: level}
		if err := levels.CheckIdempotence(); (err == nil) != (level == 2) {
			t.Errorf("level %d: %v", level, err)
		}
	}
}

func TestNamesAndSettingsOfKafkaWaitForTheLevelOfTheCluster(t *testing.T) {
	levels := &Levels{peers: &Peers{}}
	for _, level := range []int{KafkaLevel - 1, KafkaLevel} {
		levels.peers.cluster = clusterOfLevel{level: level}
		for name, set := range map[string]setting.Topic{
			"__x": {}, "a..b": {}, "stored": {Kafka: setting.Kafka{Query: "flush.ms=1"}},
			"lag": {Compaction: setting.Compaction{CompactLagMax: time.Hour}}, "plain": {}, GroupsTopic: {},
		} {
			if err := admit(name, &set, nil, levels.Prepare); (err == nil) != (level == KafkaLevel || name == "plain" || name == GroupsTopic) {
				t.Errorf("%s at level %d: %v", name, level, err)
			}
		}
	}
}

func TestAtomicBatchesNeedLevel7(t *testing.T) {
	for _, level := range []int{Level7 - 1, Level7} {
		levels := Levels{peers: &Peers{cluster: clusterOfLevel{level: level}}}
		if err := admit("S", new(setting.Topic), []byte(`{"config":{"allow_atomic":true}}`), levels.Check); (err == nil) != (level == Level7) {
			t.Errorf("level %d: %v", level, err)
		}
	}
}

func TestStreamWithTransactionsAndRemovalsNeedsLevel8(t *testing.T) {
	for _, level := range []int{Level7, Level8} {
		levels := Levels{peers: &Peers{cluster: clusterOfLevel{level: level}}}
		for name, isFirstTransaction := range map[string]bool{"first transaction": true, "first deletion": false} {
			var topic Topic
			topic.Meta.Transactions = !isFirstTransaction
			a := Alteration{transactions: isFirstTransaction}
			for _, exact := range []setting.Exactness{"", setting.ExactStarting, setting.Exact} {
				err := a.checkTransactions(&topic, &setting.Stream{Exact: exact}, levels.Check)
				if (err == nil) != (level == Level8 || exact == "") {
					t.Errorf("%s with the exactness %q at level %d: %v", name, exact, level, err)
				}
			}
		}
	}
}
