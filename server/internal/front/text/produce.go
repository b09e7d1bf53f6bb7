package conn

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/sequence"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/setting"
)

// produceOptions holds the options of a PRODUCE, which precede its size.
type produceOptions struct {
	unacked    bool  // acks=0: the client does not wait for the outcome
	leaderOnly bool  // acks=0 or acks=1: the outcome does not wait for other replicas
	plan       int64 // version of the plan that the client has used; -1 if absent
	timeout    time.Duration
	chain      int64 // -1 if absent
}

// handleProduce writes whole record batches to a partition.
func (c *conn) handleProduce(cmd *line.Command) {
	if err := c.produce(cmd); err != nil {
		c.fail(cmd, err)
	}
}

// handleProducerID returns a new producer id, or the next epoch of one.
func (c *conn) handleProducerID(cmd *line.Command) {
	granted, err := sequence.Grant(cmd.Args, rand.Uint64()) // the generator is seeded by the operating system
	if err == nil {
		err = c.broker().CheckIdempotence()
	}
	if err != nil {
		c.fail(cmd, err)
		return
	}
	c.box.Answer(func(dst []byte) []byte { return line.AppendOK(dst, granted) })
}

func (c *conn) produce(cmd *line.Command) *errcode.Error {
	opt, flaw := c.readOptions(cmd.Args[1:])
	link, err := c.nextInChain(cmd.Args[0], opt.chain)
	if err == nil {
		err = c.produceInChain(cmd, &opt, flaw, link)
	}
	if err != nil {
		link.Break()
	}
	return err
}

func (c *conn) produceInChain(cmd *line.Command, opt *produceOptions, flaw *errcode.Error, link commitlog.Link) *errcode.Error {
	topic, to, err := c.produceTo(cmd, flaw)
	if err != nil {
		return err
	}
	if !link.Holds() {
		return commitlog.Broken(to.Address())
	}
	if opt.plan >= 0 && opt.plan != topic.Meta.Plan.Version {
		return errcode.New(errcode.PlanStale, fmt.Sprintf("topic %s has plan version %d, not %d", topic.Meta.Name, topic.Meta.Plan.Version, opt.plan),
			"read METADATA and choose the partition again")
	}
	n, err := checkBatches(cmd.Payload, topic.Set.MessageBytes)
	if err != nil {
		return err
	}
	if sequence.IsNumbered(cmd.Payload) {
		if err := c.broker().CheckIdempotence(); err != nil {
			return err
		}
	}
	noteKeys(topic, cmd.Payload)
	if opt.unacked {
		name := to.Name
		c.box.Answer(func(dst []byte) []byte {
			return line.AppendOK(dst, string(address.AppendAddress(nil, name.Topic, name.ID, -1))+" none")
		})
		completion := unacked{c, to, !c.opt.echo, c.box.StartUnanswered(c.due(opt.timeout))}
		if err := to.Produce(c.stop, c.batches(cmd, n, link, opt), completion); err != nil {
			completion.Resolved(commitlog.Outcome{N: 1, Err: err})
		}
		return nil
	}
	a := c.box.Reserve(outbox.Request{Partition: to, Once: true, Verb: line.Produce, Due: c.due(opt.timeout), Own: !c.opt.echo, Link: link})
	if err := to.Produce(c.stop, c.batches(cmd, n, link, opt), a); err != nil {
		a.Resolved(commitlog.Outcome{N: 1, Err: err})
	}
	return nil
}

// keysNoted is the number of records in a PRODUCE whose keys are sampled.
const keysNoted = 8

// noteKeys samples the keys of records whose partition the client has chosen. The topic uses the sample to estimate how
// many keys a change of partitions would move. Compressed batches are not sampled.
func noteKeys(topic *broker.Topic, batches []byte) {
	first := record.Batch(batches)
	if first.Codec() != record.CodecNone || !topic.Plan.Plan().Keyed() {
		return
	}
	var r record.Record
	it := record.NewIterator(first[:first.Size()])
	for range keysNoted {
		if _, ok := it.Next(&r); !ok {
			return
		}
		if r.Key != nil {
			topic.SampleKey(r.Key)
		}
	}
}

// batches returns the batches in cmd. The partition may keep their memory, so cmd must not be used afterwards.
func (c *conn) batches(cmd *line.Command, n int32, link commitlog.Link, opt *produceOptions) commitlog.Batches {
	b := commitlog.Batches{Bytes: cmd.Payload, Records: n, Link: link, LeaderOnly: opt.leaderOnly}
	if len(cmd.Payload) >= commitlog.KeepBytesLeast {
		// Without a body, Owner must stay nil. An interface that holds a nil *Body is not nil.
		if body := c.parser.TakeBody(); body != nil {
			b.Owner = body
		}
	}
	return b
}

// unacked receives the outcome of a PRODUCE with acks=0. The client was answered before, so a failure is only logged.
type unacked struct {
	c   *conn
	to  *commitlog.Partition
	own bool
	outbox.Unanswered
}

// OffsetsAssigned hides the records from the connection's own subscriptions if the client has set echo to false.
func (u unacked) OffsetsAssigned(base record.Offset, n int32) {
	if u.own {
		u.c.subs.echo.Hide(u.to, base, n)
	}
}

// WantsOffsets implements commitlog.EarlyObserver.
func (u unacked) WantsOffsets() bool { return u.own }

// Resolved logs a failure and releases requests that wait for the outcome.
func (u unacked) Resolved(o commitlog.Outcome) {
	if o.Err != nil {
		u.c.log.Debug("unacknowledged PRODUCE failed", "partition", u.to.Name.Address(), "err", o.Err)
	}
	u.Done()
}

// produceTo finds the partition for the batches. An error in the address takes precedence over flaw, an error in the
// options.
func (c *conn) produceTo(cmd *line.Command, flaw *errcode.Error) (*broker.Topic, *commitlog.Partition, *errcode.Error) {
	addr, err := address.Parse(cmd.Args[0])
	if err == nil {
		err = addr.ForPublish()
	}
	if err == nil && addr.Partition == partition.None {
		err = errcode.New(errcode.BadAddress, "PRODUCE names no partition", "use "+line.Produce.Usage())
	}
	if err != nil {
		return nil, nil, errcode.From(err, errcode.BadAddress)
	}
	if flaw != nil {
		return nil, nil, flaw
	}
	if found := c.lookup(addr.Topic); found.recorded {
		return nil, nil, errcode.New(errcode.BadAddress, fmt.Sprintf("%q is a subject that topic %s records", clip(addr.Topic), found.topic.Meta.Name),
			"publish to it with PUB, or send batches to "+found.topic.Meta.Name)
	}
	if c.broker().Lookup(addr.Topic) == nil { // a refused request must not create a topic
		if _, err := checkBatches(cmd.Payload, setting.Defaults().MessageBytes); err != nil {
			return nil, nil, err
		}
	}
	topic, fault := c.topicFor(&addr)
	if fault != nil {
		return nil, nil, fault
	}
	to, fault := topic.Partition(addr.Partition)
	return topic, to, fault
}

// readOptions parses the options before the size and returns the first error.
func (c *conn) readOptions(args [][]byte) (opt produceOptions, flaw *errcode.Error) {
	opt = produceOptions{plan: -1, timeout: c.srv.opt.Publish, chain: -1}
	for _, arg := range args {
		if err := opt.parse(string(arg)); err != nil && flaw == nil {
			flaw = err
		}
	}
	return opt, flaw
}

// chainsMax is the number of partitions for which a connection remembers a chain, more than most clusters have.
const chainsMax = 1 << 14

// chainBytesMax is the length of the longest possible partition address. Longer addresses are invalid.
const chainBytesMax = address.TopicBytesMax + len("/2147483647")

// chain connects the PRODUCE requests to one address that have the same chain number.
type chain struct {
	number int64
	commitlog.Chain
}

// nextInChain returns the link of the next PRODUCE to address in its chain. A new number starts a new chain.
//
// Chains keep the order of a client that has several requests in flight for one partition. Otherwise, the request after
// a refused one would be written, and the repeated request would follow it. Refusing all requests after a failure was
// rejected, because it would affect clients that use no chains.
func (c *conn) nextInChain(address []byte, number int64) (commitlog.Link, *errcode.Error) {
	if number < 0 || len(address) > chainBytesMax {
		return commitlog.Link{}, nil
	}
	of := c.pub.chains[string(address)]
	if of == nil && len(c.pub.chains) >= chainsMax {
		c.box.WaitAnswered(c.stop) // afterwards, all requests of unbroken chains are written, so these chains can be forgotten
		maps.DeleteFunc(c.pub.chains, func(_ string, of *chain) bool { return !of.Broken() })
		if len(c.pub.chains) >= chainsMax {
			return commitlog.Link{}, errcode.New(errcode.LimitExceeded, fmt.Sprintf("%d chains of this connection are broken", chainsMax), "connect anew")
		}
	}
	if of == nil || of.number != number {
		if c.pub.chains == nil {
			c.pub.chains = make(map[string]*chain)
		}
		of = &chain{number: number}
		c.pub.chains[string(address)] = of
	}
	return of.Next(), nil
}

func (o *produceOptions) parse(arg string) *errcode.Error {
	key, value, _ := strings.Cut(arg, "=")
	ok := false
	switch key {
	case "acks":
		o.unacked, o.leaderOnly = value == "0", value != "all"
		ok = value == "0" || value == "1" || value == "all"
	case "timeout":
		d, err := address.ParseDuration(value)
		o.timeout, ok = d, err == nil && d >= time.Millisecond
	case "plan":
		n, err := strconv.ParseUint(value, 10, 63) // digits only
		o.plan, ok = int64(n), err == nil
	case "chain":
		n, err := strconv.ParseUint(value, 10, 63)
		o.chain, ok = int64(n), err == nil
	}
	if !ok {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("%q is no option of PRODUCE", clip([]byte(arg))), "use "+line.Produce.Usage())
	}
	return nil
}

// checkBatches validates a client's batches before they are written. They must be complete and undamaged, have
// consecutive offsets, and use no transactions. It returns the number of offsets that they need.
func checkBatches(b []byte, messageBytes int) (int32, *errcode.Error) {
	if len(b) == 0 {
		return 0, errcode.New(errcode.BadBatch, "PRODUCE carries no batch", "send at least one record batch")
	}
	var n int64
	for at := 0; at < len(b); {
		size, err := record.SizeOf(b[at:])
		if err == nil && size > len(b)-at {
			err = errors.New("it is cut off")
		}
		if err == nil && size > messageBytes {
			return 0, errcode.New(errcode.TooLarge, fmt.Sprintf("batch of %d bytes exceeds the topic's message.bytes of %d", size, messageBytes),
				"send smaller batches, or raise the limit with TOPIC ALTER <topic> message.bytes=<size>")
		}
		if err != nil {
			return 0, badBatch(at, err)
		}
		batch := record.Batch(b[at : at+size])
		if err := checkBatch(batch); err != nil {
			return 0, badBatch(at, err)
		}
		if err := sequence.Validate(batch, size == len(b)); err != nil {
			return 0, err
		}
		n += int64(batch.LastDelta()) + 1
		if n > max(64*int64(len(b)), unpackedMax)/recordBytesMin {
			return 0, badBatch(at, fmt.Errorf("%d records are more than its bytes can hold", n))
		}
		at += size
	}
	return int32(n), nil
}

// checkBatches does not decompress batches, so it limits the number of records that their headers claim. Batches may
// decompress to 64 times their size, or to 64 MiB if that is more. The smallest possible record has 7 bytes. This limit
// keeps offsets far from an overflow.
const (
	unpackedMax    = 64 << 20
	recordBytesMin = 7
)

func badBatch(at int, err error) *errcode.Error {
	return errcode.Wrap(errcode.BadBatch, err, fmt.Sprintf("the batch at byte %d of the payload: %v", at, err),
		"send Kafka record batches of magic 2")
}

func checkBatch(b record.Batch) error {
	if err := b.Check(); err != nil {
		return err
	}
	switch {
	case b.Count() < 1 || b.Count() != b.LastDelta()+1:
		return fmt.Errorf("%d records with a last offset delta of %d", b.Count(), b.LastDelta())
	case b.MaxTimestamp() < 0:
		return setMaxTimestamp(b)
	case b.Codec() != 0:
		return nil // only consumers decompress the records
	}
	var r record.Record
	it := record.NewIterator(b)
	for want := b.BaseOffset(); ; want++ {
		off, ok := it.Next(&r)
		if !ok {
			return it.Err()
		}
		if off != want {
			return fmt.Errorf("record %d has offset delta %d", want-b.BaseOffset(), off-b.BaseOffset())
		}
		if r.Timestamp > b.MaxTimestamp() {
			return setMaxTimestamp(b)
		}
	}
}

// setMaxTimestamp is checkBatch for a batch whose largest timestamp is too low. Some libraries send -1, and reads by
// time would miss the batch.
func setMaxTimestamp(b record.Batch) error {
	var r record.Record
	var records codec.Reader
	records.Reset(b, int(codec.BatchLimit(len(b))))
	defer records.Close()
	latest := b.MaxTimestamp()
	for want := b.BaseOffset(); ; want++ {
		off, ok := records.Next(&r)
		if !ok {
			b.SetMaxTimestamp(latest)
			return records.Err()
		}
		if off != want {
			return fmt.Errorf("record %d has offset delta %d", want-b.BaseOffset(), off-b.BaseOffset())
		}
		latest = max(latest, r.Timestamp)
	}
}
