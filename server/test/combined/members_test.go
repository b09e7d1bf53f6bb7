package combined

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

const (
	sessionTimeout = 3 * time.Second
	copiesTopic    = "copies"
)

// member is a concurrent client in a group that shares partitions. At times it falls silent beyond its session, and it
// goes on committing partitions that it has lost.
type member struct {
	*client
	group  string
	claims [sharedPartitions]*claim // the newest claim to each partition, or nil
}

// claim is a member's view of a partition that it has been assigned.
type claim struct {
	*model.Ownership
	next       int64
	generation int32 // the newest generation or member epoch in which the member had the partition
	isRevoked  bool
}

// groupProtocol is a member's side of a group protocol.
type groupProtocol interface {
	// poll joins the group if necessary, and follows its rebalances.
	poll() error
	commit(c *claim, processed []model.Record, next int64) error
}

func groupOf(role string) string { return strings.ReplaceAll(role, " ", "-") }

// sharingPartitions returns the role of a group, with the protocol of each member.
func sharingPartitions(name string, protocols ...func(*member) groupProtocol) *role {
	group := groupOf(name)
	return &role{
		name: name,
		prepare: func(c *call) error {
			return ignore(c.command("GROUP CREATE %s session_timeout=%s", group, sessionTimeout), "GROUP_EXISTS")
		},
		start: func(c *client) func() error {
			m := &member{client: c, group: group}
			protocol := protocols[c.index](m)
			return func() error { return m.turn(protocol) }
		},
		finished: func(c *call, log model.Log) error { return c.checkCommitted(group, log) },
	}
}

func (c *call) checkCommitted(group string, log model.Log) error {
	var committed struct {
		Partitions []struct {
			Partition int
			Offset    int64
		}
	}
	if err := c.query("COMMITTED "+group, &committed); err != nil {
		return err
	}
	lag := len(slices.Concat(log...))
	for _, p := range committed.Partitions {
		lag -= log.Rank(p.Partition, p.Offset)
		seen := &model.Ownership{Group: group, Member: "COMMITTED", Partition: p.Partition, Assigned: time.Now(), Start: p.Offset}
		c.workload.locked(func(h *model.History) { h.Ownerships = append(h.Ownerships, seen) })
	}
	if lag > 0 {
		return fmt.Errorf("the lag is %d at %+v", lag, committed.Partitions)
	}
	return nil
}

func (m *member) turn(protocol groupProtocol) error {
	if m.misbehaves(20) {
		pause(time.Duration(m.Int64N(int64(3 * sessionTimeout))))
	}
	var err error
	for _, c := range m.claims {
		if err == nil && c != nil && (!c.isRevoked || m.misbehaves(3)) {
			err = m.process(protocol, c)
		}
	}
	return cmp.Or(protocol.poll(), err)
}

func (m *member) process(protocol groupProtocol, c *claim) error {
	count := allRecords
	if m.misbehaves(1) {
		count = 1 + m.IntN(3)
	}
	read := m.getFrom
	if pushed, ok := protocol.(*consumeMember); ok {
		read = pushed.delivered
	}
	records, next, err := read(c.Partition, c.next, count)
	if err != nil || len(records) == 0 {
		return err
	}
	began := time.Now()
	// The commit enters the history first, because another member may see its effect before its response arrives.
	m.load.locked(func(*model.History) { c.Commits = append(c.Commits, model.Commit{Offset: next}) })
	err = protocol.commit(c, records, next)
	m.notef("commit %d@%d in generation %d: %v", c.Partition, next, c.generation, err)
	result := model.Commit{Span: since(began), Offset: next}
	if err == nil {
		result.Outcome = model.Acked
		c.next = next
	}
	if isStale(err) {
		result.Outcome = model.Refused
	}
	m.load.locked(func(*model.History) { c.Commits[len(c.Commits)-1] = result })
	return err
}

func isStale(err error) bool {
	codes := []string{"STALE_GENERATION", "ILLEGAL_GENERATION", "UNKNOWN_MEMBER_ID", "STALE_MEMBER_EPOCH", "FENCED_MEMBER_EPOCH"}
	return slices.ContainsFunc(codes, func(code string) bool { return hasCode(err, code) })
}

func (m *member) assign(id string, partition int, start int64) {
	m.notef("%s gets %d@%d", id, partition, start)
	o := &model.Ownership{Group: m.group, Member: id, Partition: partition, Assigned: time.Now(), Start: start}
	m.load.locked(func(h *model.History) { h.Ownerships = append(h.Ownerships, o) })
	m.claims[partition] = &claim{Ownership: o, next: start}
}

func (m *member) owns(partition int) bool {
	return m.claims[partition] != nil && !m.claims[partition].isRevoked
}

func (m *member) revoke(partition int) {
	if m.owns(partition) {
		m.claims[partition].isRevoked = true
	}
}

func (m *member) enterGeneration(generation int32) {
	for partition, c := range m.claims {
		if m.owns(partition) {
			c.generation = generation
		}
	}
}

// textMember has joined with JOIN. Its membership ends with its connection.
type textMember struct {
	*member
	joined *textConn
}

func joinInText(m *member) groupProtocol { return &textMember{member: m} }

func (m *textMember) poll() error {
	conn := m.text()
	if conn != m.joined {
		clear(m.claims[:])
		if err := m.command("JOIN %s %s session=%s", m.group, sharedTopic, sessionTimeout); err != nil {
			return err
		}
		m.joined = conn
	}
	conn.send("PING")
	_, err := conn.await("PONG")
	for err == nil && len(conn.rebalances) > 0 {
		event := conn.rebalances[0]
		conn.rebalances = conn.rebalances[1:]
		err = m.follow(event)
	}
	return err
}

func (m *textMember) follow(event frame) error {
	isAssignment := event.word(0) == "ASSIGN"
	for _, address := range strings.Fields(event.line)[3:] {
		if isAssignment {
			m.assign(m.name(), partitionIn(address), offsetIn(address))
		} else {
			m.revoke(partitionIn(address))
		}
	}
	m.enterGeneration(int32(number(event.word(2))))
	if isAssignment {
		return nil
	}
	return m.command("ACCEPT %s %s", m.group, event.word(2))
}

func (m *textMember) commit(c *claim, _ []model.Record, next int64) error {
	return m.command("COMMIT %s %d %s/%d@%d", m.group, c.generation, sharedTopic, c.Partition, next)
}

// copier copies its records to another topic, in one transaction with its offset.
type copier struct{ textMember }

func (m *copier) commit(c *claim, processed []model.Record, next int64) error {
	err := m.command("BEGIN timeout=%s", transactionTimeout)
	if err != nil {
		return err
	}
	err = cmp.Or(m.command("SEND %s %v", copiesTopic, model.IDs(processed)), m.textMember.commit(c, nil, next), m.command("COMMIT"))
	if err != nil && !isRefusal(err) {
		m.close() // only a new assignment shows whether the offset was committed
		clear(m.claims[:])
	}
	return err
}

// copying returns the role of a group whose output must have each record exactly once.
func copying(name string) *role {
	join := func(m *member) groupProtocol { return &copier{textMember{member: m}} }
	r := sharingPartitions(name, join, join)
	r.prepare = func(c *call) error {
		return cmp.Or(ignore(c.command("TOPIC CREATE %s cleanup=delete", copiesTopic), "TOPIC_EXISTS"),
			ignore(c.command("GROUP CREATE %s", groupOf(name)), "GROUP_EXISTS"))
	}
	r.finished = func(c *call, log model.Log) error {
		copies, err := c.get(copiesTopic)
		if err != nil {
			return err
		}
		counts := map[int]int{}
		for _, list := range copies {
			for id := range strings.FieldsSeq(strings.Trim(string(list.Value), "[]")) {
				counts[int(number(id))]++
			}
		}
		for _, id := range model.IDs(slices.Concat(log...)) {
			if counts[id] != 1 {
				return fmt.Errorf("record %d has %d copies", id, counts[id])
			}
		}
		return c.checkCommitted(groupOf(name), log)
	}
	return r
}
