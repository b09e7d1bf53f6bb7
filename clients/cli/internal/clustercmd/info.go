package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/doctor"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

const stateRunning = "running"

func (s *commands) info(ctx context.Context, c *trunkline.Client, _ []string) error {
	info, err := c.ClusterInfo(ctx)
	if err != nil {
		return err
	}
	if s.JSON {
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
func describe(c *answer.Cluster) string {
	var b strings.Builder
	switch {
	case c.Level == 0:
		fmt.Fprintf(&b, "standalone server, id %s\n", c.ID)
	case c.Controller == nil:
		fmt.Fprintf(&b, "cluster %s, no controller now\n", c.ID)
	default:
		fmt.Fprintf(&b, "cluster %s, controller: broker %d\n", c.ID, *c.Controller)
	}
	t := shell.NewTable(&b)
	head := []string{"BROKER", "ADDRESS", "STATE", "PARTITIONS", "VERSION"}
	counted := slices.ContainsFunc(c.Brokers, func(m answer.ClusterBroker) bool { return m.Replicas > 0 })
	if counted {
		head = append(head, "REPLICAS")
	}
	racks := slices.ContainsFunc(c.Brokers, func(m answer.ClusterBroker) bool { return m.Rack != "" })
	if racks {
		head = append(head, "RACK")
	}
	kafka := doctor.HasKafka(c)
	if kafka {
		head = append(head, "KAFKA")
	}
	t.Row(head...)
	for _, m := range c.Brokers {
		row := []string{fmt.Sprint(m.ID), cmp.Or(doctor.BrokerAddress(m.Broker), "unknown"), m.State, fmt.Sprint(m.Partitions), cmp.Or(m.Version, "unknown")}
		if counted {
			row = append(row, fmt.Sprint(m.Replicas))
		}
		if racks {
			row = append(row, cmp.Or(m.Rack, "-"))
		}
		if kafka {
			row = append(row, cmp.Or(strings.Join(m.KafkaAddresses(), ","), "-"))
		}
		t.Row(row...)
	}
	_ = t.Flush() // a strings.Builder accepts everything
	describeVoters(&b, c)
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
		if m.SlowDisk {
			fmt.Fprintf(&b, "broker %d has a slow disk, so partitions continue without it where they can\n", m.ID)
		}
	}
	if c.Moving > 0 {
		fmt.Fprintf(&b, "partitions that move: %d; trunkline cluster moves shows them\n", c.Moving)
	}
	if c.MetadataError != "" {
		fmt.Fprintf(&b, "topics cannot be created or changed now: %s\n", c.MetadataError)
	}
	for _, f := range append(doctor.ExamineProblems(c), doctor.ExamineKafka(c)...) {
		fmt.Fprintln(&b, f.What)
	}
	for _, d := range c.Damaged[:min(len(c.Damaged), partitionsShown)] {
		fmt.Fprintf(&b, "broker %d: %s/%d@%d is damaged and could not be repaired\n", d.Broker, d.Topic, d.Partition, d.Offset)
	}
	if len(c.Offline) > 0 {
		b.WriteString("\n")
		t.Row("OFFLINE", "LEADER", "REASON")
		for _, p := range c.Offline[:min(len(c.Offline), partitionsShown)] {
			t.Row(fmt.Sprintf("%s/%d", p.Topic, p.Partition), words.Brokers([]int32{p.Leader}), doctor.OfflineReason(p))
		}
		_ = t.Flush() // as above
		noteHidden(&b, len(c.Offline))
		if len(c.Offline) > 1 && slices.ContainsFunc(c.Offline, func(p answer.OfflinePartition) bool { return p.Leader == answer.NoLeader }) {
			b.WriteString("if their in-sync replicas are lost, see trunkline cluster elect --unclean --all --dry-run\n")
		}
	}
	describeReplicas(&b, "BELOW MIN.INSYNC", c.BelowMinInSync)
	describeReplicas(&b, "UNDER-REPLICATED", doctor.AboveMinimum(c))
	if len(c.BelowMinInSync) > 0 { // the metric counts both tables
		fmt.Fprintf(&b, "\nunder-replicated partitions, including those below min.insync: %d\n", len(c.UnderReplicated))
	}
	return b.String()
}

// describeVoters appends a line with the voters, if the cluster has any.
func describeVoters(b *strings.Builder, c *answer.Cluster) {
	var voters []string
	for _, m := range c.Brokers {
		switch m.Voter {
		case "":
		case stateRunning:
			voters = append(voters, fmt.Sprint(m.ID))
		default:
			voters = append(voters, fmt.Sprintf("%d (%s)", m.ID, m.Voter))
		}
	}
	if len(voters) > 0 {
		fmt.Fprintf(b, "voters: %s\n", strings.Join(voters, ", "))
	}
}

// noteHidden appends how many of all partitions a table leaves out.
func noteHidden(b *strings.Builder, all int) {
	if more := all - partitionsShown; more > 0 {
		fmt.Fprintf(b, "and %d more; --json lists up to 1000\n", more)
	}
}
