package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

const stateRunning = "running"

func (s *Shell) info(ctx context.Context, c *trunkline.Client, _ []string) error {
	info, err := c.ClusterInfo(ctx)
	if err != nil {
		return err
	}
	if *s.JSON {
		return s.PrintJSON(info)
	}
	if info.Level == 0 && len(info.Brokers) == 1 { // it does not repeat what its greeting says
		info.Brokers[0].Version = c.Info().Trunkline.Version
	}
	_, err = fmt.Fprint(s.Out, describe(info))
	return err
}

// partitionsShown limits each list of partitions for people.
const partitionsShown = 20

// describe returns a cluster as text for people.
func describe(c *trunkline.Cluster) string {
	var b strings.Builder
	switch {
	case c.Level == 0:
		fmt.Fprintf(&b, "one server without a cluster, id %s\n", c.ID)
	case c.Controller == nil:
		fmt.Fprintf(&b, "cluster %s, no controller now\n", c.ID)
	default:
		fmt.Fprintf(&b, "cluster %s, controller: broker %d\n", c.ID, *c.Controller)
	}
	t := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	head := "BROKER\tADDRESS\tSTATE\tPARTITIONS\tVERSION"
	counted := slices.ContainsFunc(c.Brokers, func(m trunkline.ClusterBroker) bool { return m.Replicas > 0 })
	if counted {
		head += "\tREPLICAS"
	}
	racks := slices.ContainsFunc(c.Brokers, func(m trunkline.ClusterBroker) bool { return m.Rack != "" })
	if racks {
		head += "\tRACK"
	}
	kafka := hasKafka(c)
	if kafka {
		head += "\tKAFKA"
	}
	fmt.Fprintln(t, head)
	for _, m := range c.Brokers {
		fmt.Fprintf(t, "%d\t%s\t%s\t%d\t%s", m.ID, cmp.Or(addressOf(m), "unknown"), m.State, m.Partitions, cmp.Or(m.Version, "unknown"))
		if counted {
			fmt.Fprintf(t, "\t%d", m.Replicas)
		}
		if racks {
			fmt.Fprintf(t, "\t%s", cmp.Or(m.Rack, "-"))
		}
		if kafka {
			fmt.Fprintf(t, "\t%s", cmp.Or(m.Kafka, "-"))
		}
		fmt.Fprintln(t)
	}
	_ = t.Flush() // a strings.Builder accepts everything
	for _, m := range c.Brokers {
		if m.Reason != "" {
			fmt.Fprintf(&b, "broker %d is %s: %s\n", m.ID, m.State, m.Reason)
		}
		if m.Draining {
			fmt.Fprintf(&b, "broker %d is being drained, or is drained; replicas left: %d\n", m.ID, m.Replicas)
		}
		if m.Full {
			fmt.Fprintf(&b, "broker %d gets no replicas, because its disk is nearly full\n", m.ID)
		}
	}
	if c.Moving > 0 {
		fmt.Fprintf(&b, "partitions that move: %d; trunkline cluster moves shows them\n", c.Moving)
	}
	if c.MetadataError != "" {
		fmt.Fprintf(&b, "topics cannot be created or changed now: %s\n", c.MetadataError)
	}
	for _, f := range append(examineProblems(c), examineKafka(c)...) {
		fmt.Fprintln(&b, f.What)
	}
	for _, d := range c.Damaged[:min(len(c.Damaged), partitionsShown)] {
		fmt.Fprintf(&b, "broker %d: %s/%d@%d is damaged and could not be repaired\n", d.Broker, d.Topic, d.Partition, d.Offset)
	}
	if len(c.Offline) > 0 {
		b.WriteString("\n")
		fmt.Fprintln(t, "OFFLINE\tLEADER\tREASON")
		for _, p := range c.Offline[:min(len(c.Offline), partitionsShown)] {
			fmt.Fprintf(t, "%s\t%s\t%s\n", nameOf(p), ListBrokers([]int32{p.Leader}), reasonOf(p))
		}
		_ = t.Flush() // as above
		noteHidden(&b, len(c.Offline))
	}
	describeReplicas(&b, "BELOW MIN.INSYNC", c.BelowMinInSync)
	describeReplicas(&b, "UNDER-REPLICATED", aboveMinimum(c))
	if len(c.BelowMinInSync) > 0 { // the metric counts both tables
		fmt.Fprintf(&b, "\nunder-replicated partitions, including those below min.insync: %d\n", len(c.UnderReplicated))
	}
	return b.String()
}

// noteHidden appends how many of all partitions a table leaves out.
func noteHidden(b *strings.Builder, all int) {
	if more := all - partitionsShown; more > 0 {
		fmt.Fprintf(b, "and %d more; --json lists up to 1000\n", more)
	}
}

// addressOf returns where clients reach a broker, or "" if that is not known.
func addressOf(b trunkline.ClusterBroker) string {
	if b.Port == 0 {
		return ""
	}
	return net.JoinHostPort(b.Host, strconv.Itoa(b.Port))
}

func nameOf(p trunkline.OfflinePartition) string { return fmt.Sprintf("%s/%d", p.Topic, p.Partition) }

// reasonOf returns the reason without the name of the partition, which is printed beside it.
func reasonOf(p trunkline.OfflinePartition) string {
	return strings.TrimPrefix(p.Reason, "partition "+nameOf(p)+" is offline: ")
}

// Finding is something that trunkline doctor reports of a cluster.
type Finding struct {
	Failed    bool // otherwise it is a warning
	What, Fix string
}

// examineProblems returns what the brokers report of themselves. The same problem of several brokers is one finding.
func examineProblems(c *trunkline.Cluster) (all []Finding) {
	for i, p := range c.Problems {
		isSame := func(other trunkline.Problem) bool { return other.What == p.What }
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
			p.What = fmt.Sprintf("broker %s: %s", ListBrokers(ids), p.What)
		}
		all = append(all, Finding{p.Failed, p.What, p.Fix})
	}
	return all
}

// Examine returns the problems of a cluster, or of a server without one.
func Examine(c *trunkline.Cluster) []Finding {
	all := examineProblems(c)
	if c.Level == 0 {
		return all
	}
	all = append(all, examineKafka(c)...)
	fail := func(fix, what string, args ...any) { all = append(all, Finding{true, fmt.Sprintf(what, args...), fix}) }
	down := make(map[int32]bool)
	versions := make(map[string][]string)
	var local []trunkline.ClusterBroker // those whose address is good on their own machine only
	remote := false
	for _, b := range c.Brokers {
		if b.State != stateRunning {
			down[b.ID] = true
			what := fmt.Sprintf("broker %d is down or cannot be reached: %s", b.ID, b.Reason)
			if b.Partitions > 0 {
				what += fmt.Sprintf("; partitions that are offline with it: %d", b.Partitions)
			}
			fix := fixDown(b.Reason)
			if b.Registered && c.MetadataError == "" && !strings.Contains(b.Reason, "secret") {
				fix += "; it is still registered, so if it runs, check that " + addressOf(b) + " in its advertise is its address"
			}
			if !b.Registered {
				fix += fmt.Sprintf("; if it is gone for good, run trunkline cluster rm %d", b.ID)
			}
			fail(fix, "%s", what)
		} else if b.Draining && b.Replicas == 0 {
			all = append(all, Finding{What: fmt.Sprintf("broker %d is drained, and does no work", b.ID), Fix: fmt.Sprintf("trunkline cluster rm %d, or trunkline cluster undrain %[1]d", b.ID)})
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
	if offline := slices.DeleteFunc(slices.Clone(c.Offline), func(p trunkline.OfflinePartition) bool { return down[p.Leader] || p.Leader == trunkline.NoLeader }); len(offline) > 0 {
		more := ""
		if len(offline) > 1 {
			more = fmt.Sprintf("; %d more are offline", len(offline)-1)
		}
		fail("trunkline cluster info lists them; the log of their leader says more",
			"%s is offline, although its leader, broker %d, runs: %s%s", nameOf(offline[0]), offline[0].Leader, reasonOf(offline[0]), more)
	}
	all = append(all, examineReplicas(c)...)
	for _, b := range local {
		if remote {
			fail("set advertise in the configuration of that broker to an address that the other machines reach, and restart it",
				"broker %d is on another machine than others, and its address %s can only be reached on its own", b.ID, addressOf(b))
		}
	}
	if c.MetadataError != "" && !slices.ContainsFunc(c.Problems, func(p trunkline.Problem) bool { return p.Kind == "metadata_lost" }) {
		subject := "topics work, but they"
		if len(stalled(c)) > 0 || len(c.BelowMinInSync) > 0 || len(c.Offline) > 0 {
			subject = "topics"
		}
		all = append(all, Finding{What: subject + " cannot be created or changed until the metadata store is back: " + c.MetadataError,
			Fix: "start " + storeOf(c) + ", or look for a firewall between it and the brokers"})
	}
	if len(versions) > 1 {
		var list []string
		for _, v := range slices.Sorted(maps.Keys(versions)) {
			list = append(list, fmt.Sprintf("%s (%s)", v, strings.Join(versions[v], ", ")))
		}
		all = append(all, Finding{What: "the brokers have different versions: " + strings.Join(list, "; "), Fix: "finish the upgrade: install the newest version on all"})
	}
	if c.GroupsMinInSync == 1 {
		all = append(all, lowMinInSync(GroupsTopic, ""))
	}
	return all
}

// storeOf names the metadata store that is away. Earlier versions of the server do not name it.
func storeOf(c *trunkline.Cluster) string { return cmp.Or(c.MetadataStore, "the metadata store") }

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
	case has("timeout", "deadline", "no route", "unreachable"):
		return "start its machine, or look for a firewall between the brokers"
	case has("connection refused", "not running", "EOF", "reset"):
		return "start it; its log says why it has ended"
	}
	return "look at its log, and start it if it does not run"
}

// isLoopback reports whether a host is the machine itself, for everybody.
func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}
