package table

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/doctor"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// PartitionsShown limits each list of partitions for people.
const PartitionsShown = 20

// Cluster prints the brokers of a cluster, and its partitions that are offline or lack replicas. fuller is as for NoteHidden.
func (p Printer) Cluster(c *answer.Cluster, fuller string) {
	switch {
	case c.Level == 0:
		p.Linef("standalone server, id %s", c.ID)
	case c.Controller == nil:
		p.Linef("cluster %s, no controller now", c.ID)
	default:
		p.Linef("cluster %s, controller: broker %d", c.ID, *c.Controller)
	}
	t := New(p.Out)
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
	p.flush(t)
	p.voters(c)
	for _, m := range c.Brokers {
		if m.Reason != "" {
			p.Linef("broker %d is %s: %s", m.ID, m.State, m.Reason)
		}
		if m.Draining {
			p.Linef("broker %d is being drained, or is drained; replicas left: %d", m.ID, m.Replicas)
		}
		if m.Full {
			p.Linef("broker %d gets no replicas, because its disk is nearly full", m.ID)
		}
		if m.SlowDisk {
			p.Linef("broker %d has a slow disk, so partitions continue without it where they can", m.ID)
		}
	}
	if c.Moving > 0 {
		p.Linef("partitions that move: %d; trunkline cluster moves shows them", c.Moving)
	}
	if c.MetadataError != "" {
		p.Linef("topics cannot be created or changed now: %s", c.MetadataError)
	}
	for _, f := range append(doctor.ExamineProblems(c), doctor.ExamineKafka(c)...) {
		p.Linef("%s", f.What)
	}
	for _, d := range c.Damaged[:min(len(c.Damaged), PartitionsShown)] {
		p.Linef("broker %d: %s/%d@%d is damaged and could not be repaired", d.Broker, d.Topic, d.Partition, d.Offset)
	}
	if len(c.Offline) > 0 {
		p.Linef("")
		t.Row("OFFLINE", "LEADER", "REASON")
		for _, part := range c.Offline[:min(len(c.Offline), PartitionsShown)] {
			t.Row(fmt.Sprintf("%s/%d", part.Topic, part.Partition), words.Brokers([]int32{part.Leader}), doctor.OfflineReason(part))
		}
		p.flush(t)
		p.NoteHidden(len(c.Offline), fuller)
		if len(c.Offline) > 1 && slices.ContainsFunc(c.Offline, func(part answer.OfflinePartition) bool { return part.Leader == answer.NoLeader }) {
			p.Linef("if their in-sync replicas are lost, see trunkline cluster elect --unclean --all --dry-run")
		}
	}
	p.replicas("BELOW MIN.INSYNC", c.BelowMinInSync, fuller)
	p.replicas("UNDER-REPLICATED", doctor.AboveMinimum(c), fuller)
	if len(c.BelowMinInSync) > 0 { // the metric counts both tables
		p.Linef("")
		p.Linef("under-replicated partitions, including those below min.insync: %d", len(c.UnderReplicated))
	}
}

// voters prints a line with the voters, if the cluster has any.
func (p Printer) voters(c *answer.Cluster) {
	var voters []string
	for _, m := range c.Brokers {
		switch m.Voter {
		case "":
		case answer.StateRunning:
			voters = append(voters, fmt.Sprint(m.ID))
		default:
			voters = append(voters, fmt.Sprintf("%d (%s)", m.ID, m.Voter))
		}
	}
	if len(voters) > 0 {
		p.Linef("voters: %s", strings.Join(voters, ", "))
	}
}

// NoteHidden prints how many of all partitions a table leaves out. fuller names the command or flag that lists them.
func (p Printer) NoteHidden(all int, fuller string) {
	if more := all - PartitionsShown; more > 0 {
		p.Linef("and %d more; %s lists up to 1000", more, fuller)
	}
}

// replicas prints a table of partitions that lack replicas, if there are any.
func (p Printer) replicas(title string, all []answer.PartitionReplicas, fuller string) {
	if len(all) == 0 {
		return
	}
	p.Linef("")
	t := New(p.Out)
	t.Row(title, "LEADER", "REPLICAS", "IN SYNC AND RUNNING", "MIN.INSYNC")
	for _, part := range all[:min(len(all), PartitionsShown)] {
		t.Row(fmt.Sprintf("%s/%d", part.Topic, part.Partition), words.Brokers([]int32{part.Leader}),
			words.Brokers(part.Replicas), words.Brokers(part.Running), fmt.Sprint(part.MinInSync))
	}
	p.flush(t)
	p.NoteHidden(len(all), fuller)
}
