package natsmonitor

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

func TestParseRequestTakesOnlySubjectsOfNATSServers(t *testing.T) {
	const ordinary, refused = "ordinary", "refused"
	for subject, want := range map[string]string{
		"SERVER.PING": statsPage, "SERVER.PING.VARZ": "VARZ", "SERVER.ab.JSZ": "JSZ at ab", "USER.INFO": userPage,
		"ACCOUNT.PING.STATZ": accountStatsPage, "ACCOUNT.$G.CONNZ": "CONNZ",
		"SERVER.ab.RELOAD": refused, "SERVER.PING.RAFTZ": refused, "SERVER.PING.user": refused, "ACCOUNT.A.CONNZ": refused, "CLAIMS.UPDATE": refused,
		"SERVER": ordinary, "SERVER.ab": ordinary, "SERVER..VARZ": ordinary, "USER.AUTH": ordinary, "BILLING.PING": ordinary,
	} {
		r, ok := ParseRequest([]byte(requestPrefix + subject))
		got := r.page
		switch {
		case !ok:
			got = ordinary
		case r.refusal != "":
			got = refused
		case r.server != "":
			got += " at " + r.server
		}
		if got != want {
			t.Errorf("%s is %s, want %s", subject, got, want)
		}
	}
}

func TestFilterSelectsServersAsNATSDoes(t *testing.T) {
	server := Server{ID: "ab", Name: "trunkline-12", Cluster: "east", Address: "10.0.0.1:8765"}
	for options, want := range map[string]bool{
		`{}`: true, `{"server_name":"trunkline-1"}`: true, `{"server_name":"trunkline-1","exact_match":true}`: false,
		`{"server_name":"ab","exact_match":true}`: true, `{"cluster":"east","host":"10.0.0.1"}`: true, `{"cluster":"west"}`: false,
		`{"tags":["a"]}`: false, `{"domain":"hub"}`: false,
	} {
		var f filter
		if err := json.Unmarshal([]byte(options), &f); err != nil || f.selects(&server) != want {
			t.Errorf("%s: want %v, error %v", options, want, err)
		}
	}
}

func TestCPUMeterMeasuresBetweenRequests(t *testing.T) {
	start := time.Unix(1000, 0)
	meter := cpuMeter{at: start}
	for _, step := range []struct {
		at, used time.Duration
		want     float64
	}{
		{100 * time.Second, 10 * time.Second, 10},
		{100*time.Second + time.Millisecond, 10*time.Second + time.Millisecond, 10}, // too short a period
		{102 * time.Second, 13 * time.Second, 150},
		{112 * time.Second, 13 * time.Second, 0},
	} {
		if got := meter.percent(start.Add(step.at), step.used); got != step.want {
			t.Errorf("after %v: got %v %%, want %v %%", step.at, got, step.want)
		}
	}
}

func TestHealthNamesEachFailureButNoHiddenTopic(t *testing.T) {
	lagging := func(topic string) answer.PartitionReplicas {
		return answer.PartitionReplicas{Topic: topic, Partition: 2, Replicas: []int32{1, 2, 3}, Running: []int32{1, 2}}
	}
	broker := func(state, voter string) []answer.ClusterBroker {
		return []answer.ClusterBroker{{Broker: answer.Broker{ID: 3}, State: state, Reason: "refused", Voter: voter}}
	}
	both := answer.Cluster{UnderReplicated: []answer.PartitionReplicas{lagging("a.b"), lagging("secret")}}
	for name, test := range map[string]struct {
		cluster    answer.Cluster
		only, want string
	}{
		"healthy":        {answer.Cluster{Brokers: broker(answer.StateRunning, answer.StateJoining)}, "", ""},
		"broker down":    {answer.Cluster{Brokers: broker(answer.StateDown, answer.StateDown)}, "", "broker 3 is down: refused"},
		"voter down":     {answer.Cluster{Brokers: broker(answer.StateRunning, answer.StateDown)}, "", "the voter of broker 3 takes part in no majority"},
		"no majority":    {answer.Cluster{MetadataError: "no leader"}, "a.b", "the metadata store is unavailable: no leader"},
		"offline":        {answer.Cluster{Offline: []answer.OfflinePartition{{Topic: "a.b", Reason: "secret"}}}, "", "a.b/0 is offline"},
		"lagging":        {both, "", "a.b/2 has 2 of 3 replicas in sync; a partition of a hidden stream has 2 of 3 replicas in sync"},
		"another stream": {both, "c", ""},
		"cut list":       {answer.Cluster{Counts: answer.ReplicaCounts{UnderReplicated: 4}}, "c", "4 more partitions of the cluster lack replicas"},
	} {
		all := slices.Concat(examineBrokers(&test.cluster), examinePartitions(&test.cluster, test.only, func(topic string) bool { return topic == "secret" }))
		var texts []string
		for _, e := range all {
			texts = append(texts, e.Error)
		}
		health := healthOf(503, all)
		page, _ := json.Marshal(health)
		if strings.Join(texts, "; ") != test.want || (health.Status == "ok") != (test.want == "") || strings.Contains(string(page), "secret") {
			t.Errorf("%s: got %s", name, page)
		}
	}
}

func TestCutKeepsPagesWithinTheList(t *testing.T) {
	const huge = int(^uint(0) >> 1)
	for page, want := range map[Page][]int{{}: {1, 2, 3}, {1, 1}: {2}, {1, huge}: {2, 3}, {huge, huge}: {}, {-1, -1}: {1, 2, 3}} {
		if got, _ := cut([]int{1, 2, 3}, page); !slices.Equal(got, want) {
			t.Errorf("%v: got %v", page, got)
		}
	}
}
