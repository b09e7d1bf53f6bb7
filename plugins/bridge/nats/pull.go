package nats

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	// heartbeat is the time after which an idle consumer reports that it exists.
	heartbeat = 5 * time.Second
	// pullExpires is how long a request for messages stays valid.
	pullExpires = 30 * time.Second
	// pullBatch is the number of messages of one request. Half of them are requested at a time, so that the consumer
	// always has a request.
	pullBatch = 4096
	// pullBytesLeast limits the bytes of one request, unless a single message can be larger.
	pullBytesLeast = 8 << 20
	// overheadBytes is more than subject and reply subject add to a message.
	overheadBytes = 64 << 10
)

// pull requests messages from a consumer. It does what nats.go's Consume does, without its cost per message.
type pull struct {
	nc       *natsgo.Conn
	subject  string // of the requests
	inbox    string
	request  []byte
	single   []byte       // requests one message of any size
	batch    int          // messages of one request
	ahead    int          // another request is sent when at most this many messages are open
	open     int          // messages that were requested and have not arrived
	last     atomic.Int64 // time of the last message or heartbeat, in nanoseconds
	handling atomic.Bool  // a message is being handled, which may take long
}

type pullRequest struct {
	Batch     int           `json:"batch"`
	Expires   time.Duration `json:"expires"`
	MaxBytes  int           `json:"max_bytes,omitempty"`
	Heartbeat time.Duration `json:"idle_heartbeat"`
}

// newPull subscribes to the messages of a consumer and requests the first ones.
func newPull(nc *natsgo.Conn, api string, c *jetstream.ConsumerInfo, handle natsgo.MsgHandler) (*pull, error) {
	p := &pull{nc: nc, subject: api + "CONSUMER.MSG.NEXT." + c.Stream + "." + c.Name, inbox: nc.NewInbox()}
	r := pullRequest{Batch: pullBatch / 2, Expires: pullExpires, MaxBytes: max(pullBytesLeast, int(nc.MaxPayload())+overheadBytes), Heartbeat: heartbeat}
	if limit := c.Config.MaxRequestBatch; limit > 0 {
		r.Batch = min(r.Batch, limit)
	}
	if limit := c.Config.MaxRequestMaxBytes; limit > 0 {
		r.MaxBytes = limit
	}
	if limit := c.Config.MaxRequestExpires; limit > 0 {
		r.Expires, r.Heartbeat = min(r.Expires, limit), min(r.Heartbeat, limit/3)
	}
	if p.batch = r.Batch; c.Config.MaxWaiting != 1 {
		p.ahead = r.Batch
	}
	p.request, _ = json.Marshal(r) // cannot fail: numbers
	r.Batch, r.MaxBytes = 1, 0
	p.single, _ = json.Marshal(r)
	sub, err := nc.Subscribe(p.inbox, func(m *natsgo.Msg) {
		p.handling.Store(true)
		handle(m)
		p.last.Store(time.Now().UnixNano())
		p.handling.Store(false)
	})
	if err != nil {
		return nil, err
	}
	if err := sub.SetPendingLimits(-1, -1); err != nil { // the requests limit them
		return nil, err
	}
	p.last.Store(time.Now().UnixNano())
	return p, p.ask()
}

// ask sends requests until enough messages are requested.
func (p *pull) ask() error {
	for p.open <= p.ahead {
		if err := p.nc.PublishRequest(p.subject, p.inbox, p.request); err != nil {
			return fmt.Errorf("request messages: %w", err)
		}
		p.open += p.batch
	}
	return nil
}

// received counts a message. It returns true for a status of the consumer, and an error if that ends the consumer.
func (p *pull) received(m *natsgo.Msg) (isStatus bool, _ error) {
	status := ""
	if len(m.Data) == 0 && len(m.Header) > 0 {
		status = m.Header.Get("Status")
	}
	if status == "" || strings.HasPrefix(m.Reply, "$JS.ACK.") {
		p.open--
		return false, p.ask()
	}
	text := m.Header.Get("Description")
	tooLarge := strings.HasPrefix(text, "Message Size Exceeds MaxBytes")
	switch {
	case status == "100": // heartbeat
		return true, nil
	case status == "404", status == "408", strings.HasPrefix(text, "Batch Completed"), tooLarge:
		left, err := strconv.Atoi(m.Header.Get("Nats-Pending-Messages"))
		if err != nil {
			left = p.open
		}
		p.open = max(p.open-left, 0)
		if tooLarge && left >= p.batch { // the next message alone exceeds the limit
			p.open++
			return true, p.nc.PublishRequest(p.subject, p.inbox, p.single)
		}
		return true, p.ask()
	case status == "503":
		return true, errors.New("JetStream does not answer requests for messages")
	}
	return true, fmt.Errorf("consumer ends the delivery: %s %s", status, text)
}

// check returns an error if the consumer is silent for too long.
func (p *pull) check() error {
	if silent := time.Since(time.Unix(0, p.last.Load())); silent > 3*heartbeat && !p.handling.Load() {
		return fmt.Errorf("consumer has sent no heartbeat for %s", silent.Round(time.Second))
	}
	return nil
}

// place describes a delivery, as its reply subject does.
type place struct {
	deliveries       uint64 // of this message, from 1
	stream, consumer uint64 // sequences
	pending          uint64 // messages behind this one
	time             time.Time
}

// ackSubject returns the address of the acknowledgement for a message that was delivered before. With ack_policy all, only
// the newest delivered message may be acknowledged in this way, because its consumer sequence is the only known one.
func ackSubject(c *jetstream.ConsumerInfo, sequence uint64) string {
	return fmt.Sprintf("$JS.ACK.%s.%s.1.%d.%d.0.0", c.Stream, c.Name, sequence, c.Delivered.Consumer)
}

// parseReply parses a reply subject of JetStream: $JS.ACK, then in the newer form domain and account, and then stream,
// consumer, deliveries, stream sequence, consumer sequence, time and pending messages.
func parseReply(subject string) (place, bool) {
	const first, firstNew, tokensOld = 4, 6, 9 // tokens before the deliveries
	rest, ok := strings.CutPrefix(subject, "$JS.ACK.")
	if !ok {
		return place{}, false
	}
	skip := first - 2
	if strings.Count(subject, ".")+1 > tokensOld {
		skip = firstNew - 2
	}
	for range skip {
		if _, rest, ok = strings.Cut(rest, "."); !ok {
			return place{}, false
		}
	}
	var n [5]uint64
	for i := range n {
		var token string
		token, rest, _ = strings.Cut(rest, ".")
		v, err := strconv.ParseUint(token, 10, 64)
		if err != nil {
			return place{}, false
		}
		n[i] = v
	}
	return place{deliveries: n[0], stream: n[1], consumer: n[2], time: time.Unix(0, int64(n[3])), pending: n[4]}, true
}
