package fetch

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// batches are count batches of two records each.
func batches(count int) []byte {
	var all []byte
	for i := range count {
		var b record.Builder
		b.Reset(nil)
		b.Append(&record.Record{Value: []byte(strconv.Itoa(2 * i))})
		b.Append(&record.Record{Value: []byte(strconv.Itoa(2*i + 1))})
		all = append(all, b.Finish(record.Offset(2*i), 0)...)
	}
	return all
}

// slowConn is a connection that gives a few bytes a read, and only by a deadline that was set since the last one.
type slowConn struct {
	net.Conn
	rest  []byte
	fresh bool
	end   error
}

func (c *slowConn) SetReadDeadline(time.Time) error  { c.fresh = true; return nil }
func (c *slowConn) SetWriteDeadline(time.Time) error { return nil }

func (c *slowConn) Read(b []byte) (int, error) {
	if !c.fresh {
		return 0, os.ErrDeadlineExceeded
	}
	c.fresh = false
	if len(c.rest) == 0 {
		return 0, c.end
	}
	n := copy(b[:min(len(b), 7)], c.rest)
	c.rest = c.rest[n:]
	return n, nil
}

// host makes errors that tests can tell apart.
type host struct{}

type damage struct {
	from record.Offset
	error
}

func (host) Describe(context.Context, []string) ([]Topic, error)               { return nil, nil }
func (host) Survey(context.Context, []string) []Topic                          { return nil }
func (host) Verify(context.Context, string, partition.ID, record.Offset) error { return nil }
func (host) Clustered() bool                                                   { return false }
func (host) Fetched(Fetched)                                                   {}
func (host) Gap(string, partition.ID, record.Offset, record.Offset) error {
	return errors.New("gap")
}

func (host) Corrupt(_ string, _ partition.ID, from record.Offset, err error) error {
	return &damage{from, err}
}

// stoppedRequester returns the requester of a Fetcher of t/0, which does not run.
func stoppedRequester(from record.Offset) *requester {
	shared := &link.Options{Log: slog.New(slog.DiscardHandler), WriteTimeout: time.Minute}
	f := New(host{}, shared, Options{FetchBytes: 1 << 20, PrefetchBytes: 1 << 20, MetadataAge: time.Hour, Wait: time.Second})
	f.Add("t", "1", partition.None, []Position{{Partition: 0, Offset: from, HighWatermark: 6}})
	f.home.refreshed = time.Now()
	return f.home
}

// readBody lets r read one BATCH from a connection.
func readBody(r *requester, conn *slowConn, size int) error {
	r.choose()
	r.conn, r.parser = conn, line.NewFrameParser(line.Limits{ControlLine: 100, Payload: 1 << 20})
	r.frame = line.Frame{Kind: line.FrameBatch, Subject: []byte("t/0@0"), Size: size, HighWatermark: 6}
	return r.readBatch()
}

// The timeout applies to each read from the connection, not to the whole body.
func TestReadBatchAcceptsSlowBody(t *testing.T) {
	r, body := stoppedRequester(0), batches(3)
	if err := readBody(r, &slowConn{rest: body}, len(body)); err != nil {
		t.Fatal(err)
	}
	if c, err := r.Next(t.Context()); err != nil || !bytes.Equal(c.Bytes, body) || c.Next() != 6 {
		t.Errorf("%+v, %v", c, err)
	}
}

func TestReadBatchFailsForIncompleteBody(t *testing.T) {
	for _, end := range []error{io.EOF, os.ErrDeadlineExceeded, io.ErrUnexpectedEOF} {
		body := batches(3)
		err := readBody(stoppedRequester(0), &slowConn{rest: body[:len(body)-1], end: end}, len(body))
		if err == nil || errors.Is(err, io.EOF) || end != io.EOF && !errors.Is(err, end) {
			t.Errorf("%v makes it %v", end, err)
		}
	}
}

// TestReadBatchReportsDamagedHeaderAfterEarlierBatches also checks that the partition then waits for a Seek.
func TestReadBatchReportsDamagedHeaderAfterEarlierBatches(t *testing.T) {
	size := len(batches(1))
	for name, spoil := range map[string]func(b []byte){
		"length":           func(b []byte) { b[8] = 0x7f },
		"length too short": func(b []byte) { copy(b[8:], []byte{0, 0, 0, 1}) },
		"magic":            func(b []byte) { b[16] = 9 },
		"base offset":      func(b []byte) { clear(b[:8]) },
		"last delta":       func(b []byte) { b[23] = 0xff },
	} {
		t.Run(name, func(t *testing.T) {
			r, body := stoppedRequester(0), batches(3)
			spoil(body[size:])
			if err := readBody(r, &slowConn{rest: body}, len(body)); err != nil {
				t.Fatal(err)
			}
			c, err := r.Next(t.Context())
			if err != nil || len(c.Bytes) != size || c.Next() != 2 {
				t.Fatalf("%+v, %v", c, err)
			}
			r.Release(c, false)
			if err := readBody(r, &slowConn{rest: body[size:]}, 2*size); err != nil {
				t.Fatal(err)
			}
			c, err = r.Next(t.Context())
			if d, ok := errors.AsType[*damage](c.Err); err != nil || !ok || d.from != 2 {
				t.Fatalf("%+v, %v", c, err)
			}
			if at := r.States()[0]; !at.Damaged || at.Position != 2 {
				t.Errorf("%+v", at)
			}
			if _, pause := r.choose(); len(r.requested) != 0 || pause <= 0 {
				t.Errorf("the damaged partition is requested again: %+v", r.requested)
			}
			r.Seek("t", map[partition.ID]record.Offset{0: 4})
			if r.choose(); len(r.requested) != 1 || r.States()[0].Damaged {
				t.Errorf("the partition is not requested after a seek: %+v", r.requested)
			}
		})
	}
}
