package text

import (
	"bytes"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/carry"
	"github.com/trunkline-mq/trunkline/server/internal/front/socket"
)

// read reads and handles commands until the connection ends. It returns nil if the client or a shutdown has ended it.
// After the first publish that needs a call to a partitioner plugin, another goroutine reads ahead. If read returns work,
// the connection continues with readAndCarry.
func (c *conn) read() (carry.Work, error) {
	defer c.dropCarried()
	var cmd line.Command
	n, err := c.parser.Buffered(), error(nil) // commands may have arrived before the greeting was sent
	c.seen.bytes.Add(int64(n))
	c.seen.changed.Fire()
	input := 0 // buffered bytes that were reported to the budget
	for {
		if n > 0 {
			c.keepalive.active.Store(true)
			if fatal := c.handleAll(&cmd); fatal != nil || c.quit {
				return nil, fatal
			}
		}
		if err != nil {
			return nil, nil // the connection was closed or reset, so no error can be sent
		}
		if c.client.CallsPartitioner() {
			c.dropCarried()
			c.pub.isDrained = false // readAhead carries nothing
			return nil, c.readAhead(&cmd)
		}
		if rest := c.parser.Buffered(); rest >= budget.Step || input > 0 {
			input = rest
			c.box.SetInput(input)
		}
		if work := c.takeCarried(); work != nil {
			return work, nil
		}
		room := c.allowed(c.parser.Buffer())
		n, err = c.nc.Read(room)
		c.pub.isDrained = n < len(room)
		c.received(n)
		c.parser.Advance(n)
	}
}

// awaitConnect reads the first command of a connection that will be refused. If it is CONNECT, it decides how the
// refusal is written. awaitConnect returns refusal, or an earlier error.
func (c *conn) awaitConnect(refusal *errcode.Error) error {
	var cmd line.Command
	_ = c.nc.SetReadDeadline(time.Now().Add(socket.LingerTime))
	for {
		ok, fatal := c.parser.Next(&cmd)
		switch {
		case fatal != nil:
			return fatal
		case ok && c.isPeer(&cmd): // the limit is for clients
			return nil
		case ok && cmd.Verb == line.Connect:
			if ask, err := command.ParseConnect(cmd.Args); err == nil {
				c.opt = ask.Options()
				c.seen.client.Store(&ask) // the end of a relay needs it
			}
		}
		if ok || exceedsLogin(c.parser) {
			return refusal
		}
		n, err := c.nc.Read(c.parser.Buffer())
		if c.parser.Advance(n); err != nil {
			return refusal
		}
	}
}

// handleAll handles all complete commands.
func (c *conn) handleAll(cmd *line.Command) error {
	c.pub.message.Read++
	now := time.Now()
	c.pub.message.NowMS = now.UnixMilli()
	c.keepalive.lastInput.Store(steadyMS(now))
	if c.groups.hasConsumed {
		c.reportInput(now)
	}
	c.live.paceLeft = paceMax
	defer c.flushLast()
	published, content := int64(0), 0
	defer func() {
		c.seen.messages.Add(published)
		c.seen.content.Add(int64(content))
		c.seen.changed.Fire()
	}()
	for {
		c.dropCarried()
		c.flush()
		c.live.pace(c.stop)
		if !c.box.WaitRoom(c.stop) || c.isLoggedOut() {
			c.finishTransaction(cmd)
			return nil
		}
		for range commandsPerLook {
			ok, err := c.parser.Next(cmd)
			if err != nil && c.skipTypedPublish(cmd, err) {
				ok, err = true, nil
			}
			if err == nil && c.isInterrupted(cmd, ok) {
				c.box.Answer(func(dst []byte) []byte { return append(dst, telnetNoMark...) })
				return errTelnet
			}
			if err != nil || !ok {
				if c.keepalive.pongDue {
					c.handlePing()
				}
				return err
			}
			c.handle(cmd)
			if c.quit {
				return nil
			}
			if publishes(cmd.Verb) {
				published++
				content += len(cmd.Header) + len(cmd.Payload)
			} else if c.pub.carried == nil { // the answer may be long
				break
			}
			if c.isLoggedOut() {
				break
			}
		}
	}
}

// commandsPerLook is the number of publishes between two checks of the pending output.
const commandsPerLook = 64

// publishes reports whether v publishes records one by one.
func publishes(v line.Verb) bool { return v == line.Pub || v == line.HPub || v == line.Send }

// handle executes one command. Its answer may follow later.
func (c *conn) handle(cmd *line.Command) {
	if c.keepalive.pongDue && cmd.Verb != line.Unsub {
		c.handlePing()
	}
	if c.poll != nil && cmd.Verb != line.Pong {
		c.endPoll()
	}
	if len(c.pub.creations) > 0 {
		c.awaitConcernedCreations(cmd)
	}
	if publishes(cmd.Verb) {
		c.handlePublish(cmd)
		return
	}
	c.flush()
	c.pub.run = nil // this command ends the series of publishes that share one answer
	if c.isPeer(cmd) {
		c.quit = true
		return
	}
	if cmd.Err == nil && c.isTyped() {
		cmd.Err = command.RefuseFlags(cmd)
	}
	if cmd.Err != nil {
		c.fail(cmd, cmd.Err)
		return
	}
	switch cmd.Verb {
	case line.Join, line.Accept, line.Leave:
		if c.handleForConsumer(cmd) || c.relayed(cmd) {
			return
		}
	}
	switch cmd.Verb {
	case line.Ping:
		if c.keepalive.pongDue = c.opt.Library && c.parser.Buffered() > 0; !c.keepalive.pongDue {
			c.handlePing()
		}
	case line.Pong:
		c.keepalive.handlePong()
		c.groups.elsewhere.Ponged(c.keepalive.pongs.Load())
	case line.OK, line.Err, line.Info: // ignored, as by NATS servers
		if c.fromBroker {
			c.keepalive.excuse() // see slowDown
		}
	case line.Providers:
		c.handleProviders(cmd)
	case line.Auth:
		c.handleAuth(cmd)
	case line.Connect:
		c.login.hasSentConnect = true
		c.aside(func() { c.handleConnect(cmd) })
	case line.Sub:
		c.handleSub(cmd)
	case line.Unsub:
		c.handleUnsub(cmd)
	case line.Get:
		c.handleGet(cmd)
	case line.Topic, line.Metadata, line.Offsets, line.Group, line.Committed, line.Txn, line.Schedule,
		line.Bucket, line.Tier, line.Mirror, line.Cluster, line.Plugin, line.Bridge, line.User, line.ACL:
		c.handleAdmin(cmd)
	case line.Produce:
		c.handleProduce(cmd)
	case line.Backup:
		c.handleBackup(cmd)
	case line.Restore:
		c.handleRestore(cmd)
	case line.Locate:
		c.handleLocate(cmd)
	case line.ProducerID:
		c.handleProducerID(cmd)
	case line.Fetch:
		c.handleFetch(cmd)
	case line.Join:
		c.handleJoin(cmd)
	case line.Consume:
		c.handleConsume(cmd)
	case line.Accept:
		c.handleAccept(cmd)
	case line.Leave:
		c.handleLeave(cmd)
	case line.Begin:
		c.handleBegin(cmd)
	case line.Abort:
		c.handleAbort(cmd)
	case line.Commit:
		c.handleCommit(cmd)
	case line.Show:
		c.handleShow(cmd)
	case line.Help:
		c.handleHelp(cmd)
	case line.Quit:
		c.quit = true
	}
}

// isPeer reports whether a command begins the connection of another broker, which then leaves this package.
func (c *conn) isPeer(cmd *line.Command) bool {
	if cmd.Verb != line.Peer || c.srv.opt.Peers == nil || len(cmd.Args) != 1 || c.webSocket() != nil {
		return false
	}
	c.peer = bytes.Clone(cmd.Args[0])
	return true
}
