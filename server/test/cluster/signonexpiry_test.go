package cluster

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// wantEnd checks the time since begin. A token's expiry is rounded down to a second.
func (s *signOn) wantEnd(begin time.Time, want time.Duration) {
	s.Helper()
	if took := time.Since(begin); (took - want).Abs() > time.Second {
		s.Errorf("the session has ended after %s, want %s", took, want)
	}
}

func TestSessionEndsWithItsTokenUnlessItIsRenewed(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true, Config: "auth: {session_max: 1m}"}, func(s *signOn) {
		begin := time.Now()
		token := s.tokenFor(10 * time.Second)
		library, renewed := s.broker.Line(), s.broker.Line()
		s.want(library.Ask(connectAsLibrary(token)), "PONG")
		s.want(renewed.Ask("AUTH "+token), "+OK")
		s.want(renewed.Ask("AUTH "+s.tokenFor(time.Hour)), "+OK")
		s.want(renewed.Ask("AUTH wrong"), "BAD_ARGS")
		s.want(renewed.Ask("AUTH "+hangingSecret), "AUTH_UNAVAILABLE")
		events := s.http(s.broker.HTTPClient(), "GET /v1/topics/orders/records", "", "Authorization", "Bearer "+token, "Accept", "text/event-stream")
		s.want(events, "200 OK", "expired")
		s.want(library.Read(), "-ERR 'User Authentication Expired'")
		s.wantEnd(begin, 10*time.Second)
		s.want(firstAnswer(s.broker.Line(), "AUTH "+token), "NOT_AUTHENTICATED")
		s.want(renewed.Read(), "NOT_AUTHENTICATED", "expired")
		s.wantEnd(begin, time.Minute)
	})
}

func TestExpiryAnswersEveryStoredRecord(t *testing.T) {
	withSignOn(t, testcluster.Options{}, func(s *signOn) {
		s.cluster.SetLatency(20 * time.Millisecond)
		acknowledged := 0
		for _, b := range s.cluster.Brokers {
			l := b.Line()
			s.want(l.Ask("AUTH "+s.tokenFor(2*time.Second)), "+OK")
			var writer sync.WaitGroup
			writer.Go(func() {
				for range 600 {
					_, _ = fmt.Fprint(l.Conn(), "SEND orders x\r\n") // fails after the expiry
					<-time.After(5 * time.Millisecond)
				}
			})
			got := l.Read()
			for ; strings.HasPrefix(got, "+OK"); got = l.Read() {
				acknowledged++
			}
			s.want(got, "expired")
			writer.Wait()
		}
		if stored := len(s.broker.ReadAll("orders", 0)); stored != acknowledged || stored == 0 {
			s.Errorf("%d records are stored, and %d acknowledged", stored, acknowledged)
		}
	})
}

func TestExpiryCarriesOutNothingAfterAnUnansweredCommand(t *testing.T) {
	for _, waiting := range []string{"USER INFO", "PUB $JS.API.INFO _INBOX.a 0\r\n"} {
		withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
			l := s.broker.Line()
			s.want(l.Ask("AUTH "+s.tokenFor(2*time.Second)), "+OK")
			time.AfterFunc(4*time.Second, s.broker.FreezeDisk())
			s.want(l.Ask("SEND orders first\r\n"+waiting+"\r\nSEND orders second"), "+OK orders/0@0")
			s.want(l.Read(), "expired")
			if stored := s.broker.ReadAll("orders", 0); len(stored) != 1 {
				s.Errorf("the log has %v", stored)
			}
		})
	}
}

func TestExpiryNeverReportsAGroupCommandInFlightAsUndone(t *testing.T) {
	withSignOn(t, testcluster.Options{}, func(s *signOn) {
		s.administer("USER ALTER shop admin=true")
		for _, b := range s.cluster.Brokers {
			s.broker.Ask("GROUP CREATE g") // it may still exist
			l := b.Line()
			expiry := time.Now().Add(5 * time.Second).Truncate(time.Second)
			s.want(l.Ask("AUTH "+s.tokenFor(5*time.Second)), "+OK")
			<-time.After(time.Until(expiry) - 100*time.Millisecond)
			for _, frozen := range s.cluster.Brokers {
				time.AfterFunc(2*time.Second, frozen.FreezeDisk())
			}
			got := l.Ask("GROUP DELETE g")
			s.want(l.Read(), "expired")
			<-time.After(10 * time.Second)
			if words := strings.Fields(got); words[0] == "-ERR" && errcode.Code(words[1]).Outcome() != errcode.Unknown {
				s.want(got+s.broker.Ask("GROUP INFO g").Line, "DATA")
			}
		}
	})
}

func TestFailedRenewalKeepsTheOpenTransaction(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		l := s.broker.Line()
		for _, request := range []string{"AUTH " + s.tokenFor(time.Hour), "BEGIN", "SEND orders x", "AUTH " + hangingSecret, "AUTH wrong"} {
			l.Ask(request)
		}
		s.want(l.Ask("COMMIT"), "+OK")
	})
}

func TestExpiredKafkaConnectionNeitherFinishesARequestNorKeepsItsQuota(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		slow, idle := s.dialKafka(), s.dialKafka()
		slow.LogInWithToken(s.tokenFor(2 * time.Second))
		idle.LogInWithToken(s.tokenFor(2 * time.Second))
		request := kmsg.NewRequestFormatter().AppendRequest(nil, kafkaconn.Produce("orders", 0, kafkaconn.Batch("late")), 1)
		_, _ = slow.Write(request[:10])
		<-time.After(3 * time.Second)
		_, _ = slow.Write(request[10:])
		slow.AwaitEnd()
		s.administer("USER ALTER shop connections=1")
		<-time.After(10 * time.Minute)
		s.want(firstAnswer(s.broker.Line(), "AUTH "+s.tokenFor(time.Hour)), "+OK")
	})
}

func TestGoClientOutlastsAStaleTokenSource(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		begin, old := time.Now(), s.tokenFor(5*time.Second)
		token := func(context.Context) (string, error) {
			if time.Since(begin) < 20*time.Second {
				return old, nil
			}
			return s.tokenFor(time.Hour), nil
		}
		ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
		defer cancel()
		c, err := trunkline.Dial(ctx, s.broker.Address, trunkline.WithDialer(s.cluster.DialContext), trunkline.WithTokenFunc(token))
		scenario.Must(s.T, err)
		defer func() { _ = c.Close() }()
		sub, err := c.Subscribe(ctx, "orders/0@0")
		scenario.Must(s.T, err)
		<-time.After(10 * time.Second)
		s.administer("SEND orders x")
		for _, err := range sub.Messages(ctx) {
			scenario.Must(s.T, err)
			return
		}
		s.Error("the subscription has ended")
	})
}

func TestNATSLibraryOutlastsALateTokenOnlyWithTheOptionsOfTheGuide(t *testing.T) {
	for want, option := range map[string]nats.Option{"reconnected": nats.IgnoreAuthErrorAbort(), "closed": nil} {
		withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
			begin, old := time.Now(), s.tokenFor(5*time.Second)
			token := func() string {
				if time.Since(begin) < 20*time.Second {
					return old
				}
				return s.tokenFor(time.Hour)
			}
			events := make(chan string, 8) // more than a connection reports
			report := func(event string) nats.ConnHandler { return func(*nats.Conn) { events <- event } }
			reconnect := func(o *nats.Options) error {
				o.AllowReconnect = true
				return nil
			}
			nc := scenario.DialNATS(s.T, s.broker, reconnect, option, nats.TokenHandler(token), nats.MaxReconnects(-1),
				nats.DisconnectErrHandler(func(*nats.Conn, error) { events <- "disconnected" }),
				nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}),
				nats.ReconnectHandler(report("reconnected")), nats.ClosedHandler(report("closed")))
			got := <-events
			scenario.Must(s.T, nc.Publish("orders", []byte("buffered")))
			for got == "disconnected" {
				got = <-events
			}
			s.want(got, want)
			if got == "reconnected" {
				<-time.After(time.Second)
				s.want(s.http(s.broker.HTTPClient(), "GET /v1/topics/orders/records?from=0", "", "Authorization", "Bearer "+token()), "buffered")
			}
		})
	}
}

func TestKafkaSessionNeedsReauthenticationAfterItsExpiry(t *testing.T) {
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		begin := time.Now()
		idle, polling, changing := s.dialKafka(), s.dialKafka(), s.dialKafka()
		for _, c := range []*kafkaconn.Conn{idle, polling, changing} {
			if ms := c.LogInWithToken(s.tokenFor(10 * time.Second)).SessionLifetimeMillis; ms < 8900 || ms > 10_000 {
				s.Errorf("the session lasts %d ms", ms)
			}
		}
		s.administer("USER ALTER shop add_identity=corp:sub=other")
		if code := changing.LogInWithToken(s.provider.Token("other", nil)).ErrorCode; code != kerr.SaslAuthenticationFailed.Code {
			s.Errorf("another subject gets the code %d", code)
		}
		changing.AwaitEnd()

		poll := kafkaconn.Fetch("orders", 0, 0)
		poll.MaxWaitMillis = 30_000
		polling.Send(poll)
		polling.Ask(kafkaconn.Produce("orders", 0, kafkaconn.Batch("late"))) // returns the response to the fetch
		polling.AwaitEnd()
		s.wantEnd(begin, 10*time.Second)

		<-time.After(time.Minute)
		idle.LogInWithToken(s.tokenFor(time.Hour))
		stored := idle.Ask(kafkaconn.Produce("orders", 0, kafkaconn.Batch("renewed"))).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
		if stored.ErrorCode != 0 || stored.BaseOffset != 0 {
			s.Errorf("after the reauthentication: %+v", stored)
		}
	})
}

func TestRemovedIdentityEndsOnlyItsSessionsAtEveryBroker(t *testing.T) {
	withSignOn(t, testcluster.Options{}, func(s *signOn) {
		s.administer("USER ALTER shop add_identity=corp:sub=other")
		token := s.tokenFor(time.Hour)
		far := s.cluster.Brokers[2]
		removed, kept, kafka := far.Line(), far.Line(), s.dialKafka()
		s.want(removed.Ask("AUTH "+token), "+OK")
		s.want(kept.Ask("AUTH "+s.provider.Token("other", nil)), "+OK")
		kafka.LogInWithToken(token)
		s.administer("USER ALTER shop remove_identity=corp:sub=robot")
		s.want(removed.Read(), "NOT_AUTHENTICATED")
		kafka.AwaitEnd()
		s.want(firstAnswer(far.Line(), "AUTH "+token), "NOT_AUTHENTICATED")
		s.want(kept.Ask("SEND orders x"), "+OK")
	})
}
