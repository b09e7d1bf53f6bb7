package testcluster

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// Conn is a connection in the line protocol. Its failures are errors and do not fail the test. After one, close it.
type Conn struct {
	nc net.Conn
	in *bufio.Reader
}

// Dial connects to the broker as a client.
func (b *Broker) Dial() (*Conn, error) {
	nc, err := b.Connect()
	if err != nil {
		return nil, err
	}
	c := &Conn{nc: nc, in: bufio.NewReader(nc)}
	_, err = c.ReadLine()
	if config := b.cluster.Options.TLS; config != nil {
		c.nc = tls.Client(nc, config)
		c.in.Reset(c.nc)
	}
	if login := b.cluster.login.Load(); login != nil && err == nil {
		c.Send(*login)
		_, err = c.ReadLine() // after a refusal the next request fails
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Close closes the connection.
func (c *Conn) Close() { _ = c.nc.Close() }

// Send writes a request and a line end. If that fails, the next read fails too.
func (c *Conn) Send(request string) {
	_ = c.nc.SetWriteDeadline(time.Now().Add(harness.Patience))
	if _, err := io.WriteString(c.nc, request+"\r\n"); err != nil {
		c.Close()
	}
}

// ReadLine returns the next line that is not an asynchronous error.
func (c *Conn) ReadLine() (string, error) {
	_ = c.nc.SetReadDeadline(time.Now().Add(harness.Patience))
	for {
		line, err := c.in.ReadString('\n')
		if err != nil || !strings.HasPrefix(line, "-ERR ASYNC ") {
			return strings.TrimRight(line, "\r\n"), err
		}
	}
}

// Query sends a request whose answer is DATA, and decodes the JSON.
func (c *Conn) Query(request string, into any) error {
	c.Send(request)
	line, err := c.ReadLine()
	if err != nil {
		return err
	}
	if !strings.HasPrefix(line, "DATA ") {
		return fmt.Errorf("%s: %s", request, line)
	}
	if line, err = c.ReadLine(); err != nil {
		return err
	}
	return json.Unmarshal([]byte(line), into)
}

// Query calls Conn.Query on a new connection.
func (b *Broker) Query(request string, into any) error {
	c, err := b.Dial()
	if err != nil {
		return err
	}
	defer c.Close()
	return c.Query(request, into)
}

// Outcome is what an answer means for a published record.
type Outcome int

// The outcomes of a publish.
const (
	Unknown Outcome = iota // the record may be in the log
	Acked
	Refused // the record is certainly not in the log
)

// Answer is the answer to a publish or another request with a single line as its answer.
type Answer struct {
	Outcome Outcome
	Offset  int64  // only of an acknowledged publish
	Line    string // empty if the connection has failed
}

// ReadAnswer reads the next answer.
func (c *Conn) ReadAnswer() Answer {
	line, err := c.ReadLine()
	if err != nil {
		c.Close() // a late answer must not count for the next request
		return Answer{}
	}
	verb, rest, _ := strings.Cut(line, " ")
	word, _, _ := strings.Cut(rest, " ")
	switch info, known := errcode.Lookup(errcode.Code(word)); {
	case verb == "+OK":
		return Answer{Outcome: Acked, Offset: offsetOf(word), Line: line}
	case verb == "-ERR" && known && info.Outcome == errcode.Definite:
		return Answer{Outcome: Refused, Line: line}
	}
	return Answer{Line: line}
}

// Ask sends one request on a new connection and returns the answer.
func (b *Broker) Ask(request string) Answer {
	c, err := b.Dial()
	if err != nil {
		return Answer{Outcome: Refused}
	}
	defer c.Close()
	c.Send(request)
	return c.ReadAnswer()
}

func offsetOf(address string) int64 {
	_, text, _ := strings.Cut(address, "@")
	offset, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return -1
	}
	return offset
}

// Batch returns a batch with one record.
func Batch(value string) record.Batch {
	var b record.Builder
	b.Reset(nil)
	b.Append(&record.Record{Timestamp: time.Now().UnixMilli(), Value: []byte(value)})
	return b.Finish(0, 0)
}

// Produce returns a PRODUCE request. An example for args is "orders/0 acks=1".
func Produce(args string, b record.Batch) string {
	return fmt.Sprintf("PRODUCE %s %d\r\n%s", args, len(b), []byte(b))
}

// Record is a record that was read.
type Record struct {
	Offset int64
	Value  string
}

// Get reads some records from an offset on. They must have no key, no headers and no line end in their values. Records
// that are returned together with an error are valid.
func (c *Conn) Get(topic string, partition int, from int64) (records []Record, _ error) {
	c.Send(fmt.Sprintf("GET %s/%d@%d 5000", topic, partition, from))
	for {
		head, err := c.ReadLine()
		if err != nil || strings.HasPrefix(head, "+OK") {
			return records, err
		}
		fields := strings.Fields(head)
		if len(fields) < 4 || fields[0] != "MSG" && fields[0] != "HMSG" {
			return records, fmt.Errorf("GET: %s", head)
		}
		for header := head; fields[0] == "HMSG" && header != "" && err == nil; {
			header, err = c.ReadLine()
		}
		value, err := c.ReadLine()
		if err != nil {
			return records, err
		}
		records = append(records, Record{offsetOf(fields[1]), value})
	}
}

// Connect opens a connection to the broker's port for clients.
func (b *Broker) Connect() (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	return b.DialContext(ctx, "tcp", b.Address)
}

// DialContext is that of the broker's cluster.
func (b *Broker) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return b.cluster.DialContext(ctx, network, address)
}

// Line opens a connection without a login. Unlike those of a Conn, its failures end the test.
func (b *Broker) Line() *harness.Line {
	b.t.Helper()
	return harness.Dial(b.t, b)
}

// HTTPClient returns a client that reaches the broker, and keeps no connections.
func (b *Broker) HTTPClient() *http.Client {
	return &http.Client{Timeout: harness.Patience, Transport: &http.Transport{DialContext: b.DialContext, DisableKeepAlives: true}}
}
