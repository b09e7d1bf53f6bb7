package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// BrokerAddress returns where clients reach a broker, or "" if that is not known.
func BrokerAddress(b answer.Broker) string {
	if b.Port == 0 {
		return ""
	}
	return net.JoinHostPort(b.Host, strconv.Itoa(b.Port))
}

func nameOf(p answer.OfflinePartition) string { return fmt.Sprintf("%s/%d", p.Topic, p.Partition) }

// OfflineReason returns the reason without the name of the partition, which is printed beside it.
func OfflineReason(p answer.OfflinePartition) string {
	return strings.TrimPrefix(p.Reason, "partition "+nameOf(p)+" is offline: ")
}

// Fault is a failure or a warning that belongs to no check yet.
type Fault struct {
	Failed    bool // otherwise it is a warning
	What, Fix string
}

// ExamineProblems returns what the brokers report of themselves. The same problem of several brokers is one finding.
func ExamineProblems(c *answer.Cluster) (all []Fault) {
	for i, p := range c.Problems {
		isSame := func(other answer.Problem) bool { return isSameProblem(p, other) }
		if slices.ContainsFunc(c.Problems[:i], isSame) || p.Kind == "refusing_partitions" && len(c.BelowMinInSync) > 0 { // that list says more
			continue
		}
		var ids []int32
		for _, other := range c.Problems[i:] {
			if isSame(other) {
				ids = append(ids, other.Broker)
			}
		}
		if c.Level > 0 {
			p.What = fmt.Sprintf("broker %s: %s", words.Brokers(ids), p.What)
		}
		all = append(all, Fault{p.Failed, p.What, p.Fix})
	}
	return all
}

// isSameProblem ignores the details of a failing bucket, which differ between requests.
func isSameProblem(a, b answer.Problem) bool {
	return a.What == b.What || a.Kind == "tier_bucket" && b.Kind == a.Kind && b.Fix == a.Fix && b.Failed == a.Failed
}

// ExamineCluster returns the problems of a cluster, or of a server without one.
func ExamineCluster(c *answer.Cluster) []Fault {
	all := ExamineProblems(c)
	if c.Level == 0 {
		return all
	}
	all = append(all, ExamineKafka(c)...)
	all = append(all, examineWebSocket(c)...)
	fail := func(fix, what string, args ...any) { all = append(all, Fault{true, fmt.Sprintf(what, args...), fix}) }
	down := make(map[int32]bool)
	versions := make(map[string][]string)
	var local []answer.ClusterBroker // those whose address is good on their own machine only
	remote := false
	for _, b := range c.Brokers {
		if b.State != answer.StateRunning {
			down[b.ID] = true
			what := fmt.Sprintf("broker %d is down or cannot be reached: %s", b.ID, b.Reason)
			if b.Partitions > 0 {
				what += fmt.Sprintf("; partitions that are offline with it: %d", b.Partitions)
			}
			fix := fixDown(b.Reason)
			if b.Registered && c.MetadataError == "" && !strings.Contains(b.Reason, "secret") {
				fix += "; it is still registered, so if it runs, check that " + BrokerAddress(b.Broker) + " in its advertise option is its address"
			}
			if !b.Registered && !lacksMajority(c) {
				fix += fmt.Sprintf("; if it is gone permanently, run trunkline cluster rm %d", b.ID)
			}
			fail(fix, "%s", what)
		} else if b.Draining && b.Replicas == 0 {
			all = append(all, Fault{
				What: fmt.Sprintf("broker %d is drained, and does no work", b.ID),
				Fix:  fmt.Sprintf("trunkline cluster rm %d, or trunkline cluster undrain %[1]d", b.ID),
			})
		}
		if b.Version != "" {
			versions[b.Version] = append(versions[b.Version], strconv.Itoa(int(b.ID)))
		}
		switch {
		case isLoopback(b.Host):
			local = append(local, b)
		case b.Host != "":
			remote = true
		}
	}
	if offline := slices.DeleteFunc(slices.Clone(c.Offline),
		func(p answer.OfflinePartition) bool { return down[p.Leader] || p.Leader == answer.NoLeader }); len(offline) > 0 {
		more := ""
		if len(offline) > 1 {
			more = fmt.Sprintf("; %d more are offline", len(offline)-1)
		}
		fail("trunkline cluster info lists them; the log of their leader says more",
			"%s is offline, although its leader, broker %d, runs: %s%s", nameOf(offline[0]), offline[0].Leader, OfflineReason(offline[0]), more)
	}
	all = append(all, examineReplicas(c)...)
	for _, b := range local {
		if remote {
			fail("set advertise in the configuration of that broker to an address that the other machines reach, and restart it",
				"broker %d is not on the same machine as the other brokers, but its address %s can only be reached from its own machine",
				b.ID, BrokerAddress(b.Broker))
		}
	}
	if lacksMajority(c) { // the cause of most other faults
		what := cmp.Or(c.MetadataError, "no majority of the voters is running")
		all = slices.Insert(all, 0, Fault{true, "topics cannot be changed, and no leader can be elected: " + what, fixMajority})
	} else if c.MetadataError != "" && !slices.ContainsFunc(c.Problems, func(p answer.Problem) bool { return p.Kind == "metadata_lost" }) {
		subject := "topics work, but they"
		if len(stalled(c)) > 0 || len(c.BelowMinInSync) > 0 || len(c.Offline) > 0 {
			subject = "topics"
		}
		all = append(all, Fault{What: subject + " cannot be created or changed until the metadata store is back: " + c.MetadataError,
			Fix: fixStore(c, "or look for a firewall between it and the brokers")})
	}
	if len(versions) > 1 {
		var list []string
		for _, v := range slices.Sorted(maps.Keys(versions)) {
			list = append(list, fmt.Sprintf("%s (%s)", v, strings.Join(versions[v], ", ")))
		}
		all = append(all, Fault{
			What: "the brokers have different versions: " + strings.Join(list, "; "),
			Fix:  "finish the upgrade: install the newest version on all brokers",
		})
	}
	if c.GroupsMinInSync == 1 {
		all = append(all, lowMinInSync(groupsTopic, ""))
	}
	return all
}

// storeOf names the metadata store that is away.
func storeOf(c *answer.Cluster) string { return cmp.Or(c.MetadataStore, "the metadata store") }

// fixDown returns what to do about a broker that is down, from the reason that another broker gives.
func fixDown(reason string) string {
	has := func(texts ...string) bool {
		return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(reason, text) })
	}
	switch {
	case has("secret"):
		return "use the same cluster.secret_file for all brokers, and restart those where it was changed"
	case has("there is broker"):
		return "another broker answers at its address; give each broker its own"
	case has("given up"):
		return "start it with an empty data directory"
	case has("timeout", "deadline", "no route", "unreachable"):
		return "start its machine, or look for a firewall between the brokers"
	case has("connection refused", "not running", "EOF", "reset"):
		return "start it; its log shows why it stopped"
	}
	return "check its log, and start it if it is not running"
}

// isLoopback reports whether a host is the machine itself, for everybody.
func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}
