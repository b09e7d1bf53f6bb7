// Package kafkaconn sends single requests of Kafka's protocol, without the retries and the routing of a library.
package kafkaconn

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"reflect"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// Conn is a connection to a broker. Its methods fail the test, except those that return an error.
type Conn struct {
	net.Conn
	t    testing.TB
	sent int32
	open []kmsg.Request // without an answer
}

// Dial connects to an address. The connection ends with the test.
func Dial(t testing.TB, address string) *Conn {
	t.Helper()
	nc, err := net.DialTimeout("tcp", address, harness.Patience)
	if err != nil {
		t.Fatal(err)
	}
	return New(t, nc)
}

// New uses an open connection, which ends with the test.
func New(t testing.TB, nc net.Conn) *Conn {
	t.Cleanup(func() { _ = nc.Close() })
	return &Conn{Conn: nc, t: t}
}

// Send sends a request in its version. Receive notices a failure.
func (c *Conn) Send(r kmsg.Request) {
	if p, ok := r.(*kmsg.ProduceRequest); !ok || p.Acks != 0 {
		c.open = append(c.open, r)
	}
	c.sent++
	_, _ = c.Write(kmsg.NewRequestFormatter(kmsg.FormatterClientID("test")).AppendRequest(nil, r, c.sent))
}

// ReadFrame returns the next frame without its size.
func (c *Conn) ReadFrame() ([]byte, error) {
	_ = c.SetReadDeadline(time.Now().Add(harness.Patience))
	var size int32
	if err := binary.Read(c.Conn, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	frame := make([]byte, size)
	_, err := io.ReadFull(c.Conn, frame)
	return frame, err
}

// Receive returns the answer to the oldest open request.
func (c *Conn) Receive() (kmsg.Response, error) {
	r := c.open[0]
	c.open = c.open[1:]
	frame, err := c.ReadFrame()
	if err != nil {
		return nil, err
	}
	if frame = frame[4:]; r.IsFlexible() && r.Key() != kmsg.ApiVersions.Int16() {
		frame = frame[1:]
	}
	res := r.ResponseKind()
	return res, res.ReadFrom(frame)
}

// Ask sends a request, and returns the next answer.
func (c *Conn) Ask(r kmsg.Request) kmsg.Response {
	c.t.Helper()
	c.Send(r)
	res, err := c.Receive()
	if err != nil {
		c.t.Fatalf("%s: %v", kmsg.NameForKey(r.Key()), err)
	}
	return res
}

// AwaitEnd fails unless the broker closes the connection without another byte.
func (c *Conn) AwaitEnd() {
	c.t.Helper()
	if frame, err := c.ReadFrame(); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Fatalf("the connection has not ended: %q, %v", frame, err)
	}
}

// LogIn logs in with SASL PLAIN, and returns the error code. secret is a password or a token.
func (c *Conn) LogIn(user, secret string) int16 {
	c.t.Helper()
	c.Ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"})
	return c.Ask(&kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: []byte("\x00" + user + "\x00" + secret)}).(*kmsg.SASLAuthenticateResponse).ErrorCode
}

// Bearer returns the message of SASL OAUTHBEARER.
func Bearer(token string) string { return "n,,\x01auth=Bearer " + token + "\x01\x01" }

// LogInWithToken logs in, or reauthenticates, with SASL OAUTHBEARER.
func (c *Conn) LogInWithToken(token string) *kmsg.SASLAuthenticateResponse {
	c.t.Helper()
	c.Ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "OAUTHBEARER"})
	return c.Ask(&kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: []byte(Bearer(token))}).(*kmsg.SASLAuthenticateResponse)
}

// Batch returns a batch with a record for each value, which is also its key.
func Batch(values ...string) record.Batch {
	var b record.Builder
	b.Reset(nil)
	for _, v := range values {
		b.Append(&record.Record{Timestamp: time.Now().UnixMilli(), Key: []byte(v), Value: []byte(v)})
	}
	return b.Finish(0, -1)
}

// Produce returns a request with acks=all for one batch.
func Produce(topic string, partition int32, batch []byte) *kmsg.ProduceRequest {
	return &kmsg.ProduceRequest{Version: 12, Acks: -1, TimeoutMillis: 30_000, Topics: []kmsg.ProduceRequestTopic{
		{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: partition, Records: batch}}},
	}}
}

// Fetch returns a request for one partition, which does not wait.
func Fetch(topic string, partition int32, offset int64) *kmsg.FetchRequest {
	r, p := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = partition, offset, 1<<20
	r.Version, r.MinBytes, r.Topics = 12, 1, []kmsg.FetchRequestTopic{{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	return r
}

// FetchByID is Fetch in the version that names a topic by its id.
func FetchByID(topicID [16]byte, partition int32, offset int64) *kmsg.FetchRequest {
	r := Fetch("", partition, offset)
	r.Version = 13
	r.Topics[0].TopicID = topicID
	return r
}

// ListOffsets returns a request for one partition.
func ListOffsets(topic string, partition int32, ms int64) *kmsg.ListOffsetsRequest {
	return &kmsg.ListOffsetsRequest{Version: 7, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{
		{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Partition: partition, CurrentLeaderEpoch: -1, Timestamp: ms}}},
	}}
}

// EndOfEpoch returns a request for one partition.
func EndOfEpoch(topic string, partition, epoch int32) *kmsg.OffsetForLeaderEpochRequest {
	return &kmsg.OffsetForLeaderEpochRequest{Version: 4, ReplicaID: -1, Topics: []kmsg.OffsetForLeaderEpochRequestTopic{
		{Topic: topic, Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{Partition: partition, CurrentLeaderEpoch: -1, LeaderEpoch: epoch}}},
	}}
}

// Metadata returns a request for one topic.
func Metadata(topic string, create bool) *kmsg.MetadataRequest {
	return &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}, AllowAutoTopicCreation: create}
}

// Code returns the first error code in a response that is not 0, or 0.
func Code(r kmsg.Response) int16 { return codeIn(reflect.ValueOf(r).Elem()) }

func codeIn(v reflect.Value) (code int16) {
	switch v.Kind() {
	case reflect.Struct:
		if f := v.FieldByName("ErrorCode"); f.IsValid() {
			code = int16(f.Int())
		}
		for i := 0; i < v.NumField() && code == 0; i++ {
			code = codeIn(v.Field(i))
		}
	case reflect.Slice:
		for i := 0; i < v.Len() && code == 0 && v.Type().Elem().Kind() == reflect.Struct; i++ {
			code = codeIn(v.Index(i))
		}
	}
	return code
}
