package text

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/claim"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/relay"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// This file has the commands of a client that has sent CONSUME.

// consumers are a connection's, by group. It is safe for concurrent use.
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
	what := "topic " + missing[0] + " does not exist yet"
	if len(missing) > 1 || address.HasWildcard(missing[0]) {
		what = "no topic matches " + strings.Join(missing, " or ") + " yet"
	}
	hint := "the member waits for it; SHOW topics lists the existing ones"
	if len(r.Patterns) == 1 && c.client.HasMatchingTopic(r.Group) {
		hint = fmt.Sprintf("the member waits for it; if you meant the topic %[1]s, send LEAVE %[1]s and CONSUME %[2]s %[1]s", r.Group, missing[0])
	}
	return errcode.New(errcode.UnknownTopic, what, hint)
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

// commitRecords handles COMMIT <group> [<address>…]. The answer follows when the positions are stored.
func (c *conn) commitRecords(k *consumer, cmd *line.Command) {
	k.asking.Lock()
	defer k.asking.Unlock()
	commit, m, err := k.prepareCommit(cmd, false)
	if err != nil || len(commit) == 0 {
		c.reply(cmd, "", err)
		return
	}
	k.noteCommitted(commit)
	done := relay.Gather(len(commit), c.answerCommit(countPositions(commit)))
	for generation, positions := range commit {
		m.Commit(generation, positions, done)
	}
}

func countPositions(commit claim.Commit) (n int) {
	for _, positions := range commit {
		n += len(positions)
	}
	return n
}

// stageRecords adds COMMIT <group> [<address>…] to the transaction.
func (c *conn) stageRecords(k *consumer, cmd *line.Command) *errcode.Error {
	t := c.pub.transaction
	if err := t.refusal(abortFirst); err != nil {
		return err
	}
	commit, m, err := k.prepareCommit(cmd, true)
	if err != nil || len(commit) == 0 {
		return err
	}
	for generation, positions := range commit {
		if err := t.staged.AddPositions(service.MemberCommit{Group: k.request.Group, Member: m.id, Generation: generation, Positions: positions}); err != nil {
			return err
		}
	}
	t.onCommit = append(t.onCommit, func() { k.noteCommitted(commit) })
	return c.countStaged(t.staged)
}
