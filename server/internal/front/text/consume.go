package text

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/relay"
)

// This file has the commands of a client that has sent CONSUME.

// consumers holds the consumers of a connection, indexed by group. It is safe for concurrent use.
type consumers struct {
	mu  sync.Mutex
	all map[string]*consumer
}

// find returns the consumer of a group, or nil.
func (l *consumers) find(name []byte) *consumer {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all[string(name)]
}

func (l *consumers) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.all)
}

func (l *consumers) list() []*consumer {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Values(l.all))
}

func (l *consumers) put(k *consumer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all == nil {
		l.all = make(map[string]*consumer)
	}
	l.all[k.request.Group] = k
	k.conn.seen.changed.Fire()
}

func (l *consumers) remove(k *consumer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all[k.request.Group] == k {
		delete(l.all, k.request.Group)
		k.conn.seen.changed.Fire()
	}
}

// handleConsume handles CONSUME <group> <topic|pattern>… [member=<id>] [session=<time>].
func (c *conn) handleConsume(cmd *line.Command) {
	if c.opt.Relay { // the client's own broker reads the records
		if !c.relayed(cmd) {
			c.handleJoin(cmd)
		}
		return
	}
	if !c.box.WaitAnswered(c.stop) { // the events must follow the answer
		return
	}
	r, err := c.parseJoin(cmd)
	if err == nil {
		err = c.checkConsume(r)
	}
	if err != nil {
		c.fail(cmd, err)
		return
	}
	k := newConsumer(c, r, relay.CommandText(cmd))
	joined, err := k.join(true)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	c.groups.consumers.put(k)
	c.groups.hasConsumed = true
	c.reply(cmd, joinAnswer(joined.id, joined.generation), nil)
	if missing := c.missingTopics(r); missing != nil {
		k.send(missing)
	}
	k.start(joined)
}

// checkConsume refuses a request before another broker is asked.
func (c *conn) checkConsume(r request.Join) *errcode.Error {
	if err := r.Check(); err != nil {
		return err
	}
	if err := c.checkSubscriptionCount(); err != nil {
		return err
	}
	return c.client.CheckConsume()
}

// missingTopics returns the notice that a member has named topics that do not exist, or nil.
func (c *conn) missingTopics(r request.Join) *errcode.Error {
	missing := slices.DeleteFunc(slices.Clone(r.Patterns), c.client.HasMatchingTopic)
	if len(missing) == 0 {
		return nil
	}
	isSwapped := len(r.Patterns) == 1 && c.client.HasMatchingTopic(r.Group)
	return command.MissingTopics(r, missing, isSwapped, c.client.TopicNames())
}

// ownCommit returns a hint for a COMMIT that names no group or a wrong group, or "" if the connection consumes nothing.
func (c *conn) ownCommit() string {
	var commands []string
	for _, k := range c.groups.consumers.list() {
		commands = append(commands, "COMMIT "+k.request.Group)
	}
	if len(commands) == 0 {
		return ""
	}
	return "did you mean " + slices.Min(commands) + "?"
}

// reportInput passes a sign of life on to the coordinators at other brokers, whose PING can wait behind many records.
func (c *conn) reportInput(now time.Time) {
	if now.Sub(c.groups.reported) >= excuseEvery && c.groups.consumers.count() > 0 {
		c.groups.reported = now
		c.groups.elsewhere.Excuse()
	}
}

// handleForConsumer handles JOIN, ACCEPT, LEAVE or COMMIT for a group that the connection consumes. It returns false for
// other groups.
func (c *conn) handleForConsumer(cmd *line.Command) bool {
	if len(cmd.Args) == 0 {
		return false
	}
	k := c.groups.consumers.find(cmd.Args[0])
	switch {
	case k == nil:
		return false
	case cmd.Verb == line.Join:
		c.fail(cmd, errJoined(k.request.Group))
	case cmd.Verb == line.Accept: // the server has done that
		c.reply(cmd, "", command.Count(cmd, 2, 2))
	case cmd.Verb == line.Leave:
		c.leaveConsumer(k, cmd)
	case c.pub.transaction != nil:
		c.reply(cmd, "staged", c.stageRecords(k, cmd))
	default:
		c.commitRecords(k, cmd)
	}
	return true
}

func (c *conn) leaveConsumer(k *consumer, cmd *line.Command) {
	if !c.box.WaitAnswered(c.stop) { // commits count before the next member gets the partitions
		return
	}
	err := command.Count(cmd, 1, 1)
	if err == nil {
		k.leave()
	}
	c.reply(cmd, "", err)
}
