package doctor

import (
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

func member(id int32, host, state string) answer.ClusterBroker {
	b := answer.ClusterBroker{Broker: answer.Broker{ID: id, Host: host, Port: 8765}, State: state, Partitions: 2, Version: "v1"}
	if state != answer.StateRunning {
		b.Reason = "EOF"
	}
	return b
}

func offline(id partition.ID, leader int32) answer.OfflinePartition {
	return answer.OfflinePartition{
		Topic: "t", Partition: id, Leader: leader,
		Reason: "partition " + nameOf(answer.OfflinePartition{Topic: "t", Partition: id}) + " is offline: gone",
	}
}

func TestExamineFindsClusterProblems(t *testing.T) {
	newer := member(2, "b", answer.StateRunning)
	newer.Version = "v2"
	for _, tc := range []struct {
		name    string
		level   int
		brokers []answer.ClusterBroker
		offline []answer.OfflinePartition
		want    []string
	}{
		{"one server", 0, []answer.ClusterBroker{member(1, "127.0.0.1", answer.StateRunning)}, []answer.OfflinePartition{offline(0, 1)}, nil},
		{"all is well", 1, []answer.ClusterBroker{member(1, "a", answer.StateRunning), member(2, "b", answer.StateRunning)}, nil, nil},
		{"all on one machine", 1, []answer.ClusterBroker{member(1, "127.0.0.1", answer.StateRunning), member(2, "localhost", answer.StateRunning)}, nil, nil},
		{"a broker down", 1, []answer.ClusterBroker{member(1, "a", answer.StateRunning), member(2, "b", "down")},
			[]answer.OfflinePartition{offline(0, 2), offline(1, 2)},
			[]string{"broker 2 is down or cannot be reached: EOF; partitions that are offline with it: 2"}},
		{"offline although the leader runs", 1, []answer.ClusterBroker{member(1, "a", answer.StateRunning)},
			[]answer.OfflinePartition{offline(0, 1), offline(1, 1)},
			[]string{"t/0 is offline, although its leader, broker 1, runs: gone; 1 more are offline"}},
		{"an address for one machine", 1, []answer.ClusterBroker{member(1, "127.0.0.1", answer.StateRunning), member(2, "b", answer.StateRunning)}, nil,
			[]string{"broker 1 is not on the same machine as the other brokers, but its address 127.0.0.1:8765 can only be reached from its own machine"}},
		{"versions", 1, []answer.ClusterBroker{member(1, "a", answer.StateRunning), newer, member(3, "c", answer.StateRunning)}, nil,
			[]string{"the brokers have different versions: v1 (1, 3); v2 (2)"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var got []string
			for _, f := range ExamineCluster(&answer.Cluster{Level: tc.level, Brokers: tc.brokers, Offline: tc.offline}) {
				got = append(got, f.What)
				if f.Fix == "" {
					t.Errorf("%q has no advice", f.What)
				}
			}
			if !slices.Equal(got, tc.want) {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestExamineAdvisesByReason(t *testing.T) {
	for reason, want := range map[string]string{
		"refused: it has another secret; use the same cluster.secret_file for all brokers": "secret_file",
		"dial tcp 10.0.0.1:8765: i/o timeout":                                              "firewall",
		"connection refused":                                                               "start it",
		"it is not running":                                                                "start it",
		"something else":                                                                   "its log",
	} {
		b := member(2, "b", "down")
		b.Reason = reason
		all := ExamineCluster(&answer.Cluster{Level: 1, Brokers: []answer.ClusterBroker{member(1, "a", answer.StateRunning), b}})
		if len(all) != 1 || !all[0].Failed || !strings.Contains(all[0].Fix, want) {
			t.Errorf("%s: got %+v, want advice with %q", reason, all, want)
		}
	}
}

func TestExamineWarnsOfMissingMetadataStore(t *testing.T) {
	all := ExamineCluster(&answer.Cluster{
		Level: 1, Brokers: []answer.ClusterBroker{member(1, "a", answer.StateRunning)},
		MetadataError: "ZooKeeper does not answer",
	})
	if len(all) != 1 || all[0].Failed || !strings.HasSuffix(all[0].What, ": ZooKeeper does not answer") || all[0].Fix == "" {
		t.Errorf("got %+v", all)
	}
}

func TestExamineReportsPartitionsThatWaitForTheMetadataStore(t *testing.T) {
	p := answer.PartitionReplicas{Topic: "t", Leader: 1, Replicas: []int32{1, 2, 3}, Running: []int32{1, 2}, MinInSync: 2}
	for inSync, works := range map[int]bool{2: true, 3: false} {
		p.ISR = p.Replicas[:inSync]
		all := ExamineCluster(&answer.Cluster{Level: 2, MetadataError: "away", UnderReplicated: []answer.PartitionReplicas{p}})
		if len(all) != 2 || all[0].Failed == works || strings.Contains(all[0].What+all[1].What, "work") != works {
			t.Errorf("%d in sync: got %+v", inSync, all)
		}
	}
}

func TestExamineNamesOneBrokerInTheSingular(t *testing.T) {
	all := examineReplicas(&answer.Cluster{BelowMinInSync: []answer.PartitionReplicas{{Leader: answer.NoLeader, ISR: []int32{1}}}})
	if !strings.HasPrefix(all[0].Fix, "start broker 1; if its data") {
		t.Errorf("got %+v", all)
	}
}

func TestAdviceNamesTheMetadataStore(t *testing.T) {
	for store, want := range map[string]string{"etcd": "start etcd,", "": "start the metadata store,"} {
		all := ExamineCluster(&answer.Cluster{
			Level: 1, Brokers: []answer.ClusterBroker{member(1, "a", answer.StateRunning)},
			MetadataError: "away", MetadataStore: store,
		})
		if len(all) != 1 || !strings.HasPrefix(all[0].Fix, want) {
			t.Errorf("%q: %+v", store, all)
		}
	}
}

func TestReplicaWithoutABrokerIsCountedAndNeedsANewOne(t *testing.T) {
	both := []int32{1, 2}
	all := ExamineCluster(&answer.Cluster{
		Level:           2,
		Brokers:         []answer.ClusterBroker{member(1, "a", answer.StateRunning), member(2, "b", answer.StateRunning)},
		UnderReplicated: []answer.PartitionReplicas{{Topic: "t", Leader: 1, Replicas: both, ISR: both, Running: both, MinInSync: 2, Missing: 1}},
	})
	if len(all) != 1 || !strings.Contains(all[0].What, "only 2 of its 3") || !strings.HasPrefix(all[0].Fix, "add a broker") {
		t.Errorf("%+v", all)
	}
}
