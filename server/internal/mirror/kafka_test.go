package mirror

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

// oldKafka is the broker up:1. It offers only PLAIN, and its topic t has no id. Other addresses refuse connections.
type oldKafka struct {
	serving sync.WaitGroup
	respond func(kmsg.Request, kmsg.Response) // changes the usual response; may be nil
}

func (k *oldKafka) DialContext(_ context.Context, _, address string) (net.Conn, error) {
	if address != "up:1" {
		return nil, errors.New("connection refused")
	}
	near, far := net.Pipe()
	k.serving.Go(func() {
		defer far.Close()
		for k.serve(far) == nil {
		}
	})
	return near, nil
}

func (k *oldKafka) serve(conn net.Conn) error {
	var size int32
	if err := binary.Read(conn, binary.BigEndian, &size); err != nil {
		return err
	}
	frame := make([]byte, size)
	if _, err := io.ReadFull(conn, frame); err != nil {
		return err
	}
	request := kmsg.RequestForKey(int16(binary.BigEndian.Uint16(frame)))
	request.SetVersion(int16(binary.BigEndian.Uint16(frame[2:])))
	response := request.ResponseKind()
	switch r := response.(type) {
	case *kmsg.ApiVersionsResponse:
		for key, version := range map[kmsg.Key]int16{kmsg.Produce: 9, kmsg.Fetch: 13, kmsg.Metadata: 12, kmsg.SASLHandshake: 1, kmsg.SASLAuthenticate: 1} {
			r.ApiKeys = append(r.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MaxVersion: version})
		}
		for key, version := range map[kmsg.Key]int16{
			kmsg.ListOffsets: 4, kmsg.OffsetForLeaderEpoch: 3, kmsg.DescribeConfigs: 3, kmsg.ListGroups: 4, kmsg.OffsetFetch: 8, kmsg.FindCoordinator: 3,
		} {
			r.ApiKeys = append(r.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MaxVersion: version})
		}
	case *kmsg.SASLHandshakeResponse:
		if !strings.HasSuffix(string(frame), "PLAIN") {
			r.ErrorCode = kerr.UnsupportedSaslMechanism.Code
		}
	case *kmsg.MetadataResponse:
		r.Brokers = []kmsg.MetadataResponseBroker{{Host: "up", Port: 1}}
		r.Topics = []kmsg.MetadataResponseTopic{{Topic: new("t")}}
	case *kmsg.FetchResponse:
		r.Topics = []kmsg.FetchResponseTopic{{Topic: "t", Partitions: []fetched{{RecordBatches: record.Emptied(0, 1, 0)}}}}
		if r.Version >= fetchByIDVersion {
			r.ErrorCode = kerr.UnknownTopicID.Code
		}
	}
	if k.respond != nil {
		body := frame[10+binary.BigEndian.Uint16(frame[8:]):] // after the client id
		if request.IsFlexible() {
			body = body[1:]
		}
		if err := request.ReadFrom(body); err != nil {
			return err
		}
		k.respond(request, response)
	}
	out := frame[4:8:8] // the correlation id
	if response.IsFlexible() && response.Key() != kmsg.ApiVersions.Int16() {
		out = append(out, 0)
	}
	out = response.AppendTo(out)
	_, err := conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(out))), out...))
	return err
}

func openOldKafka(t *testing.T, c bridge.Mirror) *kafkaSource {
	return openFakeKafka(t, c, nil)
}

func openFakeKafka(t *testing.T, c bridge.Mirror, respond func(kmsg.Request, kmsg.Response)) *kafkaSource {
	broker := oldKafka{respond: respond}
	t.Cleanup(broker.serving.Wait)
	k, err := openKafka(t.Context(), &c, &broker)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(k.Close)
	k.topics = map[string]*kafkaTopic{"t": {}}
	return k
}

func TestLogInFindsTheMechanismWhileTheLastBrokerIsDown(t *testing.T) {
	openOldKafka(t, bridge.Mirror{Kafka: "up:1,down:1", User: "u", Password: "p"})
}

func TestFetchNamesATopicWithoutAnID(t *testing.T) {
	k := openOldKafka(t, bridge.Mirror{Kafka: "up:1"})
	copied := &Topic{Local: mirroring.Copy{Name: "t"}, Source: &SourceTopic{Logs: []SourceLog{{End: 1}}}}
	copied.Logs = []*CopiedLog{{Topic: copied}}
	if b, err := k.fetchBatch(t.Context(), copied.Logs[0], 0); b == nil || err != nil {
		t.Errorf("got %v, %v", b, err)
	}
}

func TestKafkaContinuesOnlyATopicThatGetsItsFirstID(t *testing.T) {
	none, first := strings.Repeat("00", 16), strings.Repeat("01", 16)
	for stored, want := range map[string]bool{"a/" + none: true, "b/" + none: false, "a/" + strings.Repeat("02", 16): false} {
		copied := &Topic{Local: mirroring.Copy{State: mirroring.State{Source: stored}}}
		found := kafkaTopic{SourceTopic: SourceTopic{ID: "a/" + first}}
		if got, _ := found.Continues(t.Context(), copied); got != want {
			t.Errorf("%s: got %t", stored, got)
		}
	}
}

func TestLogInSendsRefusedPasswordWithPlainOnlyOverTLS(t *testing.T) {
	type row struct {
		config  bridge.Mirror
		offered string // the SCRAM mechanism of the broker, which refuses the password
		isSent  bool
	}
	runInBubbles(t, map[string]row{
		"only PLAIN is offered": {isSent: true},
		"refused by SHA-512":    {offered: "SCRAM-SHA-512"},
		"refused by SHA-256":    {offered: "SCRAM-SHA-256"},
		"refused over TLS":      {config: bridge.Mirror{TLS: new(bridge.TLS)}, offered: "SCRAM-SHA-512", isSent: true},
		"PLAIN is configured":   {config: bridge.Mirror{SASL: bridge.SASLPlain}, offered: "SCRAM-SHA-512", isSent: true},
		"SCRAM is configured":   {config: bridge.Mirror{SASL: "scram-sha-512"}},
	}, func(t *testing.T, row row) {
		var isSent atomic.Bool
		broker := oldKafka{respond: func(asked kmsg.Request, response kmsg.Response) {
			switch r := asked.(type) {
			case *kmsg.SASLHandshakeRequest:
				if r.Mechanism == row.offered {
					response.(*kmsg.SASLHandshakeResponse).ErrorCode = 0
				}
			case *kmsg.SASLAuthenticateRequest:
				if strings.HasSuffix(string(r.SASLAuthBytes), "\x00secret") {
					isSent.Store(true)
					return
				}
				response.(*kmsg.SASLAuthenticateResponse).ErrorCode = kerr.SaslAuthenticationFailed.Code
			}
		}}
		defer broker.serving.Wait()
		row.config.User, row.config.Password = "u", "secret"
		options := []kgo.Opt{kgo.SeedBrokers("up:1"), kgo.Dialer(broker.DialContext), kgo.DisableClientMetrics()}
		client, err := logIn(t.Context(), &row.config, options)
		if err == nil {
			client.Close()
		}
		mirrortest.Expect(t, "logged in", err == nil, row.isSent)
		mirrortest.Expect(t, "password was sent", isSent.Load(), row.isSent)
	})
}
