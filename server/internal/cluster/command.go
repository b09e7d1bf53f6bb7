package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/peer/call"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// outcome is the answer to a command. An empty answer means success without a result.
type outcome struct {
	Code   errcode.Code `json:"code"`
	What   string       `json:"what"`
	Hint   string       `json:"hint,omitempty"`
	Result any          `json:"result,omitempty"` // without a Code: of a command that has succeeded
}

// commandTime limits the work for a command of another broker.
const commandTime = 30 * time.Second

// answerCommand returns the parts of the answer.
func (n *Node) answerCommand(body []byte) [][]byte {
	ctx, cancel := context.WithTimeout(context.Background(), commandTime)
	defer cancel()
	result, err := n.broker.Peers().Calls().HandleCommand(ctx, body)
	if errors.Is(err, call.ErrStarting) {
		err = errcode.New(errcode.StorageUnavailable, fmt.Sprintf("broker %d is starting", n.Self().Broker), "try again")
	}
	o := outcome{Result: result}
	if err != nil {
		e := errcode.From(err, errcode.StorageUnavailable)
		o = outcome{Code: e.Code, What: e.Text()}
	} else if o.Result == nil {
		return nil
	}
	text, _ := json.Marshal(o) // texts and numbers: this cannot fail
	if attached, ok := o.Result.(call.Attached); ok {
		return append([][]byte{text, lineFeed}, attached.Attachment()...)
	}
	return [][]byte{text}
}

// lineFeed ends the JSON of an answer with an attachment. json.Marshal never writes that byte.
var lineFeed = []byte("\n")

// connectTime is how long a command waits for the connection to another broker, which may just be starting.
const connectTime = 3 * time.Second

// connected returns the link to a broker when it has a connection.
func (n *Node) connected(ctx context.Context, id int32) (*peer.Link, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTime)
	defer cancel()
	for {
		to := n.link(id)
		if to == nil {
			return nil, fmt.Errorf("broker %d is not running", id)
		}
		if err := to.Connected(ctx); err == nil || ctx.Err() != nil || n.link(id) == to { // otherwise the broker has a new address
			return to, err
		}
	}
}

// Ask implements broker.Cluster.
func (n *Node) Ask(ctx context.Context, id int32, command []byte, result any) error {
	to, err := n.connected(ctx, id)
	if err != nil {
		return err
	}
	m, err := to.Call(ctx, peer.KindCall, command)
	if err != nil {
		return err
	}
	defer m.Free()
	if len(m.Body) == 0 {
		return nil
	}
	f := outcome{Result: result}
	text, attachment, _ := bytes.Cut(m.Body, lineFeed)
	err = json.Unmarshal(text, &f)
	if to, ok := result.(call.Attacher); ok && err == nil {
		err = to.Attach(bytes.Clone(attachment))
	}
	if err != nil {
		return fmt.Errorf("the answer of broker %d cannot be read: %w", id, err)
	}
	if f.Code == "" {
		return nil
	}
	return errcode.New(f.Code, f.What, f.Hint)
}
