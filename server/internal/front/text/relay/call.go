package relay

import (
	"bytes"
	"context"
	"encoding/json"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// Reply is the answer to a Call.
type Reply struct {
	Result  any // the text after +OK, or a json.RawMessage
	Refusal *errcode.Error
}

// Call sends one command on a connection of its own. After an error, sent says whether the command may have arrived.
func Call(ctx context.Context, to Target, d Dialer, words []string) (_ Reply, sent bool, _ error) {
	r, err := Dial(ctx, to, d, ignoring{})
	if err != nil {
		return Reply{}, false, err
	}
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	var reply Reply
	done := make(chan struct{})
	r.Ask([]byte(strings.Join(words, " ")+"\r\n"), func(frame []byte, failure error) {
		if err = failure; err == nil {
			reply = replyIn(frame)
		}
		close(done)
	})
	select {
	case <-done:
	case <-ctx.Done():
	}
	r.Close() // the callback has run on return
	if err != nil && ctx.Err() != nil {
		err = errSilent
	}
	return reply, true, err
}

// replyIn decodes a frame of appendFrame.
func replyIn(frame []byte) Reply {
	if refusal := refusalIn(frame); refusal != nil {
		refusal.What, refusal.Hint, _ = strings.Cut(refusal.What, "; ")
		return Reply{Refusal: refusal}
	}
	first, data, _ := bytes.Cut(frame, []byte("\r\n"))
	if detail, ok := bytes.CutPrefix(first, []byte("+OK")); ok {
		return Reply{Result: string(bytes.TrimSpace(detail))}
	}
	return Reply{Result: json.RawMessage(bytes.Clone(bytes.TrimSpace(data)))}
}

// ignoring is the Client of a connection without memberships.
type ignoring struct{}

func (ignoring) Record(string, []byte) {}

func (ignoring) Event(*line.Frame, []byte) error { return nil }

func (ignoring) Ping() {}

func (ignoring) Ended(error) {}
