package combined

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// consumeMember has joined with CONSUME. The server sends it the records, and keeps it a member through a failover.
type consumeMember struct {
	*member
	joined  *textConn
	waiting [sharedPartitions][]model.Record // delivered since the newest ASSIGN, and not committed
	next    [sharedPartitions]int64          // follows the last delivery
}

func joinWithConsume(m *member) groupProtocol { return &consumeMember{member: m} }

// joinInTextOrAsConsumer chooses one of the other protocols that share a group with CONSUME.
func joinInTextOrAsConsumer(m *member) groupProtocol {
	if m.oneIn(2) {
		return joinInText(m)
	}
	return joinAsConsumer(m)
}

func (m *consumeMember) poll() error {
	conn := m.text()
	if conn != m.joined {
		clear(m.claims[:])
		if err := m.ask(conn, fmt.Sprintf("CONSUME %s %s session=%s", m.group, sharedTopic, sessionTimeout)); err != nil {
			return err
		}
		m.joined = conn
	}
	return m.ask(conn, "PING")
}

// ask sends a request, and follows the events and records before its answer in their order.
func (m *consumeMember) ask(conn *textConn, request string) error {
	conn.send(request)
	for conn.err == nil {
		var f frame
		f, conn.err = conn.readFrame()
		switch verb := f.word(0); {
		case conn.err != nil:
		case verb == "+OK" || verb == "PONG":
			return nil
		case verb == "-ERR" && f.word(1) != "ASYNC":
			return parseError(f)
		case verb == "PING":
			conn.send("PONG")
		case verb == "HMSG":
			m.receive(f)
		case verb == "ASSIGN" || verb == "REVOKE":
			m.follow(f)
		case strings.Contains(f.line, "not a member any more"):
			m.joined = nil
		}
	}
	return conn.err
}

func (m *consumeMember) follow(event frame) {
	for _, address := range strings.Fields(event.line)[3:] {
		partition := partitionIn(address)
		if event.word(0) == "REVOKE" {
			m.revoke(partition)
			continue
		}
		m.assign(m.name(), partition, offsetIn(address))
		m.waiting[partition] = nil
		m.next[partition] = offsetIn(address)
	}
}

func (m *consumeMember) receive(f frame) {
	partition := partitionIn(f.word(1))
	if !m.owns(partition) || f.word(2) != m.group {
		m.violatef(model.TwoOwners, "%s arrives without an assignment", f.line)
	}
	r := decodeText(offsetIn(f.line), f.header, f.body)
	m.next[partition] = m.noteRead(model.Read{Partition: partition, From: m.next[partition], Records: []model.Record{r}})
	m.waiting[partition] = append(m.waiting[partition], r)
}

// delivered works like getFrom, with the records that the server has sent.
func (m *consumeMember) delivered(partition int, from int64, count int) (_ []model.Record, next int64, _ error) {
	m.waiting[partition] = slices.DeleteFunc(m.waiting[partition], func(r model.Record) bool { return r.Offset < from })
	records := m.waiting[partition][:min(count, len(m.waiting[partition]))]
	if len(records) == 0 {
		return nil, from, nil
	}
	return records, records[len(records)-1].Offset + 1, nil
}

func (m *consumeMember) commit(c *claim, _ []model.Record, next int64) error {
	err := m.ask(m.text(), fmt.Sprintf("COMMIT %s %s/%d@%d", m.group, sharedTopic, c.Partition, next-1))
	if err == nil && m.claims[c.Partition] != c { // the commit may count for either assignment, so its outcome is unknown
		return &answerError{code: "ASSIGNED_AGAIN"}
	}
	return err
}
