package remote

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// Find returns a partition that this broker can lead. If necessary, it waits until the partition is open, or ctx ends.
type Find func(ctx context.Context, topicID string, id partition.ID) (*commitlog.Partition, *errcode.Error)

// Server carries out the requests of other brokers for the partitions that this broker leads.
type Server struct {
	find Find
	open func(topicID string, id partition.ID) *commitlog.Partition // returns nil if the partition is not open
	run  uint64                                                     // random number of this process
	from time.Time                                                  // start of this process

	tasks sync.WaitGroup // all but the writes, which client.writes counts

	mu    sync.Mutex
	peers map[*peer.Peer]*client
}

// NewServer returns a server without clients. open returns an open partition that this broker leads, or nil.
func NewServer(find Find, open func(topicID string, id partition.ID) *commitlog.Partition) *Server {
	return &Server{find: find, open: open, run: rand.Uint64() | 1, from: time.Now(), peers: make(map[*peer.Peer]*client)}
}

// client is another broker.
type client struct {
	server *Server
	peer   *peer.Peer
	ctx    context.Context // ends with the connection
	cancel context.CancelFunc
	writes sync.WaitGroup

	mu       sync.Mutex
	lanes    map[key]*lane
	followed map[key]context.CancelFunc // ends the reports about a partition
}

// lane holds the groups for one partition that are not queued there yet, in their order. It has a goroutine while there
// are any, so that a partition whose queue is full does not delay the others.
type lane struct{ groups []*peer.Request }

func (s *Server) client(p *peer.Peer) *client {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.peers[p]
	if c == nil {
		c = &client{server: s, peer: p, lanes: make(map[key]*lane), followed: make(map[key]context.CancelFunc)}
		c.ctx, c.cancel = context.WithCancel(context.Background())
		s.peers[p] = c
	}
	return c
}

// Gone ends the work for a broker whose connection has ended. When it returns, none of its groups is written any more
// that was not queued before. It does not wait for reads, because the next connection begins after it.
func (s *Server) Gone(p *peer.Peer) {
	s.mu.Lock()
	c := s.peers[p]
	delete(s.peers, p)
	s.mu.Unlock()
	if c != nil {
		c.cancel()
		c.writes.Wait() // they also end with p.Gone
	}
}

// Wait returns when all work has ended. Call it after Gone has returned for all brokers.
func (s *Server) Wait() { s.tasks.Wait() }

// Serve carries out a request about a partition. A request that cannot be read ends the connection.
func (s *Server) Serve(r *peer.Request) {
	c := s.client(r.From)
	h, rest, err := parseHead(r.Body)
	if sizes, fixed := argBytes[r.Kind]; err == nil && fixed && !slices.Contains(sizes, len(rest)) {
		err = fmt.Errorf("%w: a request of kind %d with %d bytes", errCodec, r.Kind, len(rest))
	}
	if err != nil {
		r.Reject(err)
		r.Free()
		return
	}
	switch r.Kind {
	case peer.KindAppend:
		c.queue(h, r)
	case peer.KindFollow:
		defer r.Free()
		c.follow(h, rest[0] == 1)
	default:
		s.tasks.Go(func() {
			defer r.Free()
			c.answer(h, rest, r)
		})
	}
}

// argBytes has the possible sizes of what follows the head in requests. The time in a KindSince may be followed by
// tier.PatienceOf, in milliseconds.
var argBytes = map[peer.Kind][]int{peer.KindState: {0}, peer.KindRead: {16}, peer.KindSince: {8, 16}, peer.KindTrim: {8}, peer.KindFollow: {1}}

func refusal(e *errcode.Error) []byte { return appendFault([]byte{outcomeUnknown}, e) }

// answerTime limits the work for one request.
const answerTime = 30 * time.Second

// answer answers a request that changes no records, or trims them.
func (c *client) answer(h head, args []byte, r *peer.Request) {
	p, fault := c.server.find(c.ctx, h.topicID, h.id)
	var q commitlog.Question
	isQuestion := r.Kind == peer.KindAsk && json.Unmarshal(args, &q) == nil
	switch {
	case fault != nil:
	case isQuestion:
		fault = p.RefreshFor(c.ctx, &q)
	case r.Kind == peer.KindRead:
		fault = p.AwaitReadable(c.ctx, record.Offset(binary.BigEndian.Uint64(args)))
	default:
		fault = p.RefreshLeader(c.ctx)
	}
	if fault != nil {
		r.Answer(refusal(fault))
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, answerTime)
	defer cancel()
	memory := p.Budget().NewReservation(budget.Request) // readers here may hold theirs while they wait for that broker
	defer memory.Release()
	ctx = budget.NewContext(ctx, memory)
	var data []byte
	var err error
	if isQuestion {
		data, err = ask(ctx, p, q)
	} else {
		data, err = do(ctx, p, r.Kind, args)
	}
	if err != nil {
		r.Answer(appendFault(c.state(p, &h, outcomeFailed), faultOf(p, err)))
		return
	}
	r.Answer(c.state(p, &h, outcomeOK), data)
}

// readable returns a partition whose readers this broker serves as the leader.
func (s *Server) readable(ctx context.Context, k key) (*commitlog.Partition, *errcode.Error) {
	p, fault := s.find(ctx, k.topicID, k.id)
	if fault == nil {
		fault = p.RefreshLeader(ctx)
	}
	return p, fault
}

// ask returns the data of the answer to a question.
func ask(ctx context.Context, p *commitlog.Partition, q commitlog.Question) ([]byte, error) {
	reply, err := p.Answer(ctx, q)
	if err != nil {
		return nil, err
	}
	return json.Marshal(reply)
}

// do does the work for any other request and returns the data of the answer.
func do(ctx context.Context, p *commitlog.Partition, kind peer.Kind, args []byte) ([]byte, error) {
	at := func(i int) int64 { return int64(binary.BigEndian.Uint64(args[8*i:])) }
	switch kind {
	case peer.KindState:
		return nil, nil
	case peer.KindRead:
		limit := at(1)
		if limit == 0 { // see Log.RefreshAt
			return nil, nil
		}
		if limit >= flagAborted {
			ctx = tier.WithPatience(ctx, time.Duration(limit>>patienceShift)*time.Millisecond)
			if limit&flagSparse != 0 {
				ctx = tier.WithoutReadAhead(ctx)
			}
			if limit&flagAborted != 0 {
				ctx = tier.WithAborted(ctx)
			}
			limit &= flagAborted - 1
		}
		return read(ctx, p, record.Offset(at(0)), limit)
	case peer.KindSince:
		if len(args) > 8 {
			ctx = tier.WithPatience(ctx, time.Duration(at(1))*time.Millisecond)
		}
		return binary.BigEndian.AppendUint64(nil, uint64(p.Log().FirstSince(ctx, at(0)))), nil
	case peer.KindTrim:
		_, err := p.TrimLeader(ctx, record.Offset(at(0)))
		return nil, err
	}
	return nil, errcode.New(errcode.NotSupported, "this broker does not know a request of another one", "upgrade both brokers to the same version")
}

// readBytesMax limits the answer to a read, unless a single batch is larger.
const readBytesMax = 1 << 20

// read returns whole batches below the high watermark, which a repair needs. Readers stop at their own read bound.
func read(ctx context.Context, p *commitlog.Partition, from record.Offset, limit int64) ([]byte, error) {
	r, err := p.LeadersRecords(ctx, from)
	if err != nil {
		return nil, err
	}
	defer r.Idle()
	commitlog.SetAdmit(r, budget.FromContext(ctx).Admit(ctx))
	end := p.HighWatermark()
	var all []byte
	for {
		b, err := r.Next(ctx, end)
		switch {
		case err == nil && len(all) > 0 && int64(len(all)+len(b)) > min(limit, readBytesMax), errors.Is(err, logio.ErrEnd):
			return all, nil
		case err != nil && len(all) > 0:
			return all, nil // the next request reports the error
		case errors.Is(err, logio.ErrMoved) && !p.IsRemote(): // the cleaner has replaced the segment
			return read(ctx, p, from, limit)
		case isDamage(err):
			return nil, &skipError{err, r.Skip(ctx)}
		case err != nil:
			return nil, err
		}
		if len(all) == 0 && p.IsTiered() { // these records do not wait for the next download
			ctx = tier.WithPatience(ctx, time.Nanosecond)
		}
		all = append(all, b...)
		if !tier.ReadsAhead(ctx) && p.Tiering().IsCold(r.Offset()) {
			return all, nil
		}
	}
}

func faultOf(p *commitlog.Partition, err error) *errcode.Error {
	if errors.Is(err, storage.ErrOffsetOutOfRange) {
		return errcode.Wrap(errcode.OffsetOutOfRange, err, p.Address()+" does not hold that offset", "read from @earliest or @latest")
	}
	if errors.Is(err, logio.ErrMoved) && p.IsReplicated() {
		return errcode.Wrap(errcode.StorageUnavailable, commitlog.ErrNotLeader, "the leader of "+p.Address()+" is changing", "try again")
	}
	var damage *logio.CorruptError
	if errors.As(err, &damage) {
		return errcode.Wrap(errcode.Corrupt, err, damage.Error(), "read from a later offset")
	}
	return errcode.From(err, errcode.StorageUnavailable)
}

// state appends the outcome and the state of a partition.
func (c *client) state(p *commitlog.Partition, h *head, outcome byte) []byte {
	s := c.stateOf(p, h)
	if removed := p.RemovedSince(h.removed); len(removed) > 0 && outcome == outcomeOK {
		return append(binary.BigEndian.AppendUint32(s.append([]byte{outcomeRemoved}), uint32(len(removed))), removed...)
	}
	return s.append([]byte{outcome})
}

func (c *client) stateOf(p *commitlog.Partition, h *head) state {
	s := state{run: c.server.run, age: time.Since(c.server.from), fell: -1, opened: p.Opened(), durability: p.Durability()}
	if began := p.Leadership().Began; p.IsReplicated() && !began.IsZero() {
		s.age = time.Since(began)
	}
	if h.run != s.run {
		h.known = 0 // the requester knows the truncations of an earlier process
	}
	s.truncations = p.Truncations() // first: a later truncation is reported with the next state
	if end, fell := p.TruncatedSince(h.known); fell {
		s.fell = end
	}
	report := p.Report(h.removed) // before the start of the log, below which it hides all offsets
	s.end = report.HighWatermark
	s.epoch = max(p.Log().Epoch(), p.Leadership().Epoch) // after the end, so that no later leader has committed below that
	s.stable = report.Stable
	s.openedBound = report.Opened
	s.hidden = string(report.Hidden)
	if err := p.Tiering().CheckStart(); err != nil { // before the start, which is right once there is no error
		s.startFault = string(appendFault(nil, faultOf(p, err)))
	}
	s.localStart = min(p.Tiering().EvictedBelow(), s.end)
	stats := p.Log().Stats()
	s.start, s.bytes, s.segments = min(stats.LogStart, s.end), stats.Bytes, int32(stats.Segments)
	if stats.Down != nil && !p.IsRemote() {
		s.down = stats.Down.Error()
	}
	return s
}
