package combined

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// object is a JSON object.
type object = map[string]any

// errNothingToDo ends a step that has no effect, such as the trim of an empty topic. It does not count for its row.
var errNothingToDo = errors.New("nothing to do")

// errMalformed marks an answer that no fault excuses.
var errMalformed = errors.New("malformed answer")

func isMalformed(err error) bool {
	_, badSyntax := errors.AsType[*json.SyntaxError](err)
	_, badType := errors.AsType[*json.UnmarshalTypeError](err)
	return badSyntax || badType || errors.Is(err, errMalformed)
}

// answerError is an error that a server has sent.
type answerError struct {
	code, text string
	definite   bool // a published record was certainly not stored
}

func (e *answerError) Error() string { return e.code + " " + e.text }

func isRefusal(err error) bool {
	answer, ok := errors.AsType[*answerError](err)
	return ok && answer.definite
}

func hasCode(err error, code string) bool {
	answer, ok := errors.AsType[*answerError](err)
	return ok && answer.code == code
}

func ignore(err error, code string) error {
	if hasCode(err, code) {
		return nil
	}
	return err
}

func ignoreIdle(err error) error {
	if errors.Is(err, errNothingToDo) {
		return nil
	}
	return err
}

// call is the client of one step. It connects on demand, as the step's user. It uses no client libraries, because their
// retries would hide the outcomes of single requests.
type call struct {
	*world
	step
	patience    time.Duration // if not 0, each connection is closed after this time
	notes       []string
	conns       []net.Conn
	borrowed    map[poolKey]pooled // those of conns that may return to the pool
	textConn    *textConn
	libraryConn *textConn
	producer    *kmsg.InitProducerIDResponse

	hasStruckAgain bool // a retry of the step must meet no further fault
}

// asAdmin returns a client of a broker without a fault, if there is one.
func (w *world) asAdmin(t *topic) *call {
	c := &call{world: w, step: step{action: &action{}, topic: t, user: admin}}
	for c.entry < w.brokers && w.isVictim(c.broker()) {
		c.entry++
	}
	return c
}

func (c *call) broker() *broker { return c.cluster.Brokers[c.entry%c.brokers] }

func (c *call) useNextBroker() {
	c.close()
	if !c.pinned {
		c.entry++
	}
}

func (c *call) close() {
	for _, conn := range c.conns {
		_ = conn.Close()
	}
	c.conns = nil
	c.borrowed = nil
	c.textConn = nil
	c.libraryConn = nil
}

// notef adds to the step's line in the list of steps.
func (c *call) notef(format string, args ...any) {
	c.notes = append(c.notes, fmt.Sprintf(format, args...))
}

// outcome is for requests other than publishes. Their errors do not promise that nothing has happened.
func (c *call) outcome(err error) model.Outcome {
	switch {
	case err == nil:
		return model.Acked
	case errors.Is(err, errNothingToDo):
		return model.Refused
	case !c.isAllowed():
		return model.Forbidden
	}
	return model.Unknown
}

// dial connects to a broker. After a preamble of some writes, such as the login, each write is a request for the fuse.
func (c *call) dial(ctx context.Context, address string, preamble int) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	conn, err := c.cluster.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return &fusedConn{Conn: conn, fuse: c.fuse, preamble: preamble}, nil
}

// connect is dial for a connection that ends with the call.
func (c *call) connect(address string, preamble int) (net.Conn, error) {
	conn, err := c.dial(c.t.Context(), address, preamble)
	if err != nil {
		return nil, notSent(err)
	}
	if c.patience > 0 {
		time.AfterFunc(c.patience, func() { _ = conn.Close() })
	}
	c.conns = append(c.conns, conn)
	return conn, nil
}

const notSentCode = "not sent:"

// notSent marks an error that has occurred before the request.
func notSent(err error) error {
	return &answerError{code: notSentCode, text: err.Error(), definite: true}
}

type fusedConn struct {
	net.Conn
	fuse     *fuse // may be nil
	preamble int
}

func (c *fusedConn) Write(data []byte) (int, error) {
	c.preamble--
	if c.preamble < 0 && c.fuse != nil {
		c.fuse.countRequest()
	}
	return c.Conn.Write(data)
}
