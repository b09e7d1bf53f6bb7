package cluster

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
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
	withSignOn(t, testcluster.Options{Alone: true}, func(s *signOn) {
		l := s.broker.Line()
		s.want(l.Ask("AUTH "+s.tokenFor(2*time.Second)), "+OK")
		thaw := s.broker.FreezeDisk()
		l.Send("SEND orders first\r\nUSER INFO\r\nSEND orders second\r\n")
		<-time.After(4 * time.Second)
		thaw()
		s.want(l.Read(), "+OK orders/0@0")
		s.want(l.Read(), "expired")
		if stored := s.broker.ReadAll("orders", 0); len(stored) != 1 {
			s.Errorf("the log has %v", stored)
		}
	})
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
