package combined

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// JetStream's error codes.
const (
	messageNotFound = "10037"
	streamNotFound  = "10059"
	storeFailed     = "10077"
	batchIncomplete = "10176"
)

// greetAsLibrary begins a connection as a NATS library does.
func greetAsLibrary(conn net.Conn, token string) *textConn {
	const options = `"lang":"go","verbose":false,"headers":true,"no_responders":true`
	inbox := "_INBOX." + rand.Text() + "."
	c := greet(conn, fmt.Sprintf("CONNECT {%s,\"auth_token\":%q}\r\nSUB %s* 1", options, token, inbox))
	c.inbox = inbox
	return c
}

func (c *call) library() *textConn {
	if c.libraryConn == nil {
		c.libraryConn = c.connectText("library", func(conn net.Conn) *textConn { return greetAsLibrary(conn, c.tokens[c.user]) })
	}
	return c.libraryConn
}

func (c *call) api(request string, body object, into any) error {
	return c.library().api(request, body, into)
}

// status returns the status of a message, such as "404 No Messages", or "".
func (f frame) status() string {
	first, _, _ := bytes.Cut(f.header, []byte("\r\n"))
	return strings.TrimSpace(strings.TrimPrefix(string(first), "NATS/1.0"))
}

func (c *textConn) sendRequest(subject string, headers map[string]string, body []byte) (reply string) {
	c.replies++
	reply = fmt.Sprint(c.inbox, c.replies)
	c.send(publication(subject+" "+reply, headers, body))
	return reply
}

// request returns the body of the reply, or the error in it.
func (c *textConn) request(subject string, headers map[string]string, body []byte) ([]byte, error) {
	reply := c.sendRequest(subject, headers, body)
	f, err := c.await("MSG", "HMSG")
	for err == nil && f.word(1) != reply {
		f, err = c.await("MSG", "HMSG")
	}
	if err != nil {
		return nil, err
	}
	if f.status() != "" {
		return nil, fmt.Errorf("status %s", f.status())
	}
	if !bytes.Contains(f.body, []byte(`"error"`)) {
		return f.body, nil
	}
	var answer struct {
		Error struct {
			Code        json.Number `json:"err_code"`
			Description string
		}
	}
	if err := json.Unmarshal(f.body, &answer); err != nil {
		return nil, err
	}
	if e := answer.Error; e.Description != "" {
		return nil, &answerError{code: e.Code.String(), text: e.Description, definite: true}
	}
	return f.body, nil
}

// api makes a request of JetStream's API. body and into may be nil.
func (c *textConn) api(request string, body object, into any) error {
	var encoded []byte
	if body != nil {
		encoded, _ = json.Marshal(body) // cannot fail
	}
	answer, err := c.request("$JS.API."+request, nil, encoded)
	if err != nil || into == nil {
		return err
	}
	return json.Unmarshal(answer, into)
}

func (c *textConn) publish(subject string, headers map[string]string, value []byte) (offset int64, _ error) {
	answer, err := c.request(subject, headers, value)
	if err != nil {
		return 0, err
	}
	var ack struct{ Seq int64 }
	err = json.Unmarshal(answer, &ack)
	return offsetOf(ack.Seq), err
}

// offsetOf returns the offset of a sequence, whose upper bits have the partition.
func offsetOf(sequence int64) int64 { return sequence%(1<<42) - 1 }

func decodeMessage(subject string, sequence int64, block, value []byte) model.Record {
	r := decodeText(offsetOf(sequence), block, value)
	r.Subject = subject
	r.Key = cmp.Or(r.Key, subject)
	return r
}

// message returns the message of a stream that a query selects, or none.
func (c *textConn) message(stream string, query object) ([]model.Record, error) {
	var answer struct {
		Message struct {
			Subject    string
			Seq        int64
			Hdrs, Data []byte
		}
	}
	if err := c.api("STREAM.MSG.GET."+stream, query, &answer); err != nil {
		return nil, ignore(err, messageNotFound)
	}
	m := answer.Message
	return []model.Record{decodeMessage(m.Subject, m.Seq, m.Hdrs, m.Data)}, nil
}

// messages gets the messages of a stream that match a pattern, one by one. It continues after records, and appends to them.
func (c *textConn) messages(stream, pattern string, records []model.Record) ([]model.Record, error) {
	var next int64
	if len(records) > 0 {
		next = records[len(records)-1].Offset + 1
	}
	for {
		found, err := c.message(stream, object{"seq": next + 1, "next_by_subj": pattern})
		if len(found) == 0 {
			return records, err
		}
		records = append(records, found[0])
		next = max(next, found[0].Offset) + 1
	}
}

// delivery is a message of a consumer.
type delivery struct {
	model.Record
	reply string
}

// pull returns the messages that a consumer delivers within a moment. Those that come with an error are valid.
func (c *textConn) pull(stream, consumer string, count int) ([]delivery, error) {
	request := fmt.Appendf(nil, `{"batch":%d,"expires":%d}`, count, 200*time.Millisecond)
	c.sendRequest("$JS.API.CONSUMER.MSG.NEXT."+stream+"."+consumer, nil, request)
	var deliveries []delivery
	for len(deliveries) < count {
		f, err := c.await("MSG", "HMSG")
		if err != nil || strings.HasPrefix(f.status(), "408") {
			return deliveries, err
		}
		tokens := strings.Split(f.word(3), ".") // $JS.ACK.<stream>.<consumer>.<attempt>.<sequence>.…
		if len(tokens) < 6 {
			return deliveries, fmt.Errorf("pull: %s%s", f.status(), f.body)
		}
		deliveries = append(deliveries, delivery{decodeMessage(f.word(1), number(tokens[5]), f.header, f.body), f.word(3)})
	}
	return deliveries, nil
}
