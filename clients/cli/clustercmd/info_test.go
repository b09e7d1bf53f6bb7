package clustercmd

import (
	"slices"
	"strings"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

func member(id int32, host, state string) trunkline.ClusterBroker {
	b := trunkline.ClusterBroker{Broker: trunkline.Broker{ID: id, Host: host, Port: 8765}, State: state, Partitions: 2, Version: "v1"}
	if state != stateRunning {
		b.Reason = "EOF"
	}
	return b
}

func offline(id trunkline.PartitionID, leader int32) trunkline.OfflinePartition {
	return trunkline.OfflinePartition{Topic: "t", Partition: id, Leader: leader, Reason: "partition " + nameOf(trunkline.OfflinePartition{Topic: "t", Partition: id}) + " is offline: gone"}
}

func TestDescribeShowsBrokersAndWhatIsOffline(t *testing.T) {
	two := int32(2)
	unknown := member(3, "", "down")
	unknown.Port, unknown.Version = 0, ""
	for _, tc := range []struct {
		name string
		in   trunkline.Cluster
		want string
	}{
		{"one server", trunkline.Cluster{ID: "c", Brokers: []trunkline.ClusterBroker{member(1, "127.0.0.1", "running")}},
			"one server without a cluster, id c\n" +
				"BROKER  ADDRESS         STATE    PARTITIONS  VERSION\n" +
				"1       127.0.0.1:8765  running  2           v1\n"},
		{"no controller", trunkline.Cluster{ID: "c", Level: 1, Brokers: []trunkline.ClusterBroker{member(1, "a", "running")}},
			"cluster c, no controller now\n" +
				"BROKER  ADDRESS  STATE    PARTITIONS  VERSION\n" +
				"1       a:8765   running  2           v1\n"},
		{"a broker down", trunkline.Cluster{ID: "c", Level: 1, Controller: &two, Brokers: []trunkline.ClusterBroker{member(2, "b", "running"), unknown},
			Offline: []trunkline.OfflinePartition{offline(4, 3)}},
			"cluster c, controller: broker 2\n" +
				"BROKER  ADDRESS  STATE    PARTITIONS  VERSION\n" +
				"2       b:8765   running  2           v1\n" +
				"3       unknown  down     2           unknown\n" +
				"broker 3 is down: EOF\n" +
				"\n" +
				"OFFLINE  LEADER  REASON\n" +
				"t/4      3       gone\n"},
		{"no metadata store", trunkline.Cluster{ID: "c", Level: 1, Controller: &two, Brokers: []trunkline.ClusterBroker{member(2, "b", "running")}, MetadataError: "ZooKeeper does not answer"},
			"cluster c, controller: broker 2\n" +
				"BROKER  ADDRESS  STATE    PARTITIONS  VERSION\n" +
				"2       b:8765   running  2           v1\n" +
				"topics cannot be created or changed now: ZooKeeper does not answer\n"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := describe(&tc.in); got != tc.want {
				t.Errorf("got\n%swant\n%s", got, tc.want)
			}
		})
	}
}

func TestExamineFindsWhatIsWrongWithACluster(t *testing.T) {
	newer := member(2, "b", "running")
	newer.Version = "v2"
	for _, tc := range []struct {
		name    string
		level   int
		brokers []trunkline.ClusterBroker
		offline []trunkline.OfflinePartition
		want    []string
	}{
		{"one server", 0, []trunkline.ClusterBroker{member(1, "127.0.0.1", "running")}, []trunkline.OfflinePartition{offline(0, 1)}, nil},
		{"all is well", 1, []trunkline.ClusterBroker{member(1, "a", "running"), member(2, "b", "running")}, nil, nil},
		{"all on one machine", 1, []trunkline.ClusterBroker{member(1, "127.0.0.1", "running"), member(2, "localhost", "running")}, nil, nil},
		{"a broker down", 1, []trunkline.ClusterBroker{member(1, "a", "running"), member(2, "b", "down")}, []trunkline.OfflinePartition{offline(0, 2), offline(1, 2)},
			[]string{"broker 2 is down or cannot be reached: EOF; partitions that are offline with it: 2"}},
		{"offline although the leader runs", 1, []trunkline.ClusterBroker{member(1, "a", "running")}, []trunkline.OfflinePartition{offline(0, 1), offline(1, 1)},
			[]string{"t/0 is offline, although its leader, broker 1, runs: gone; 1 more are offline"}},
		{"an address for one machine", 1, []trunkline.ClusterBroker{member(1, "127.0.0.1", "running"), member(2, "b", "running")}, nil,
			[]string{"broker 1 is on another machine than others, and its address 127.0.0.1:8765 can only be reached on its own"}},
		{"versions", 1, []trunkline.ClusterBroker{member(1, "a", "running"), newer, member(3, "c", "running")}, nil,
			[]string{"the brokers have different versions: v1 (1, 3); v2 (2)"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var got []string
			for _, f := range Examine(&trunkline.Cluster{Level: tc.level, Brokers: tc.brokers, Offline: tc.offline}) {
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
		all := Examine(&trunkline.Cluster{Level: 1, Brokers: []trunkline.ClusterBroker{member(1, "a", "running"), b}})
		if len(all) != 1 || !all[0].Failed || !strings.Contains(all[0].Fix, want) {
			t.Errorf("%s: got %+v, want advice with %q", reason, all, want)
		}
	}
}

func TestExamineWarnsOfMissingMetadataStore(t *testing.T) {
	all := Examine(&trunkline.Cluster{Level: 1, Brokers: []trunkline.ClusterBroker{member(1, "a", "running")}, MetadataError: "ZooKeeper does not answer"})
	if len(all) != 1 || all[0].Failed || !strings.HasSuffix(all[0].What, ": ZooKeeper does not answer") || all[0].Fix == "" {
		t.Errorf("got %+v", all)
	}
}

func TestExamineReportsPartitionsThatWaitForTheMetadataStore(t *testing.T) {
	p := trunkline.PartitionReplicas{Topic: "t", Leader: 1, Replicas: []int32{1, 2, 3}, Running: []int32{1, 2}, MinInSync: 2}
	for inSync, works := range map[int]bool{2: true, 3: false} {
		p.ISR = p.Replicas[:inSync]
		all := Examine(&trunkline.Cluster{Level: 2, MetadataError: "away", UnderReplicated: []trunkline.PartitionReplicas{p}})
		if len(all) != 2 || all[0].Failed == works || strings.Contains(all[0].What+all[1].What, "work") != works {
			t.Errorf("%d in sync: got %+v", inSync, all)
		}
	}
}

func TestExamineNamesOneBrokerInTheSingular(t *testing.T) {
	all := examineReplicas(&trunkline.Cluster{BelowMinInSync: []trunkline.PartitionReplicas{{Leader: trunkline.NoLeader, ISR: []int32{1}}}})
	if !strings.HasPrefix(all[0].Fix, "start broker 1; if its data") {
		t.Errorf("got %+v", all)
	}
}

func TestAdviceNamesTheMetadataStore(t *testing.T) {
	for store, want := range map[string]string{"etcd": "start etcd,", "": "start the metadata store,"} {
		all := Examine(&trunkline.Cluster{Level: 1, Brokers: []trunkline.ClusterBroker{member(1, "a", "running")}, MetadataError: "away", MetadataStore: store})
		if len(all) != 1 || !strings.HasPrefix(all[0].Fix, want) {
			t.Errorf("%q: %+v", store, all)
		}
	}
}
