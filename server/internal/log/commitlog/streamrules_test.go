package commitlog

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
)

// Trim keeps all records, so that only the removals hide them.
func (*memoryLog) Trim(context.Context, record.Offset) (record.Offset, error) { return 0, nil }

// limited is a stream that is opened again with other rules.
type limited struct {
	*publisher
	log       memoryLog
	dir       datadir.PartitionDir
	recovered bool // see Options.KeepLimits
}

func openLimited(t *testing.T, rules limits.Rules) *limited {
	s := &limited{publisher: &publisher{t: t}, dir: datadir.PartitionDir{FS: vfs.OS(), Path: t.TempDir()}}
	t.Cleanup(s.close)
	s.open(rules)
	return s
}

func (s *limited) open(rules limits.Rules) {
	s.part = Open(storage.Partition{Topic: "t", TopicID: "id"}, &s.log, Options{
		PublishTimeout: time.Minute, Set: Settings{MessageBytes: 1 << 20, Limits: &rules}, Removals: s.dir, KeepLimits: func() bool { return s.recovered },
	})
	synctest.Wait()
}

func (s *limited) close() {
	synctest.Wait()
	s.part.Close(errcode.New(errcode.ShuttingDown, "over", ""))
}

func (s *limited) wantMessages(n int64) {
	s.t.Helper()
	synctest.Wait()
	if reply, err := s.part.Ask(s.t.Context(), Question{Action: AskUsage}); err != nil || reply.Usage.Messages != n {
		s.t.Errorf("got %d messages and %v, want %d", reply.Usage.Messages, err, n)
	}
}

func TestLimitRaisedDuringRestartRestoresNoMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openLimited(t, limits.Rules{MaxMsgs: 2})
		s.publish("a", "b")
		synctest.Wait()
		if err := s.part.Remove(t.Context(), nil); err != nil { // so the next start does not read these
			t.Fatal(err)
		}
		s.publish("c", "d")
		s.wantMessages(2)
		s.close() // before the loop has stored that
		s.open(limits.Rules{MaxMsgs: 9})
		s.wantMessages(2)
	})
}

func TestMaxAgeRaisedDuringOutageKeepsUnexpiredMessages(t *testing.T) {
	for _, perSubject := range []int64{0, 9} {
		synctest.Test(t, func(t *testing.T) {
			s := openLimited(t, limits.Rules{MaxAge: time.Hour, PerSubject: perSubject})
			s.publish("stored as expired")
			<-time.After(time.Second)
			s.publish("expired")
			<-time.After(time.Hour + time.Second/2)
			s.publish("kept")
			s.wantMessages(1)
			s.close()
			<-time.After(2 * time.Hour)
			s.open(limits.Rules{MaxAge: 9 * time.Hour, PerSubject: perSubject})
			s.wantMessages(1)
		})
	}
}

func TestRecoveredSettingsDoNotBringALiftedLimitBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openLimited(t, limits.Rules{})
		s.publish("a", "b", "c")
		s.close()
		s.recovered = true
		s.open(limits.Rules{MaxMsgs: 1})
		s.wantMessages(3)
	})
}

// The query can come from another broker, whose topic settings may be newer or older than the leader's.
func TestLastMessageIsFoundAlsoIfTheRulesNeedNoSubjects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openLimited(t, limits.Rules{})
		s.publish("a")
		synctest.Wait()
		if reply, err := s.part.Ask(t.Context(), Question{Action: AskLast, Subject: []byte("t")}); err != nil || reply.Record == nil {
			t.Errorf("got %+v, %v", reply, err)
		}
	})
}

func TestSealedStreamRemovesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var set setting.Topic
		set.Stream.Exact, set.Stream.Config.TTLs, set.RetentionBytes = setting.Exact, true, -1
		s := openLimited(t, *limits.RulesOf(&set, 1))
		s.publish("a", "b")
		r := record.Record{Timestamp: time.Now().UnixMilli(), Headers: []record.Header{{Key: []byte(jetstream.TTLHeader), Value: []byte("1m")}}}
		if err := s.part.Publish(nil, &r, make(Outcomes, 1)); err != nil {
			t.Fatal(err)
		}
		s.wantMessages(3)
		set.Stream.Config.Sealed, set.Stream.Config.PerSubject = true, 1
		s.part.Alter(Settings{Limits: limits.RulesOf(&set, 1)})
		<-time.After(2 * time.Minute)
		s.wantMessages(3)
	})
}

func (s *limited) publishWith(subject, header, value string) {
	s.t.Helper()
	r := record.Record{Timestamp: time.Now().UnixMilli(), Headers: []record.Header{
		{Key: []byte(jetstream.SubjectHeader), Value: []byte(subject)}, {Key: []byte(header), Value: []byte(value)},
	}}
	done := make(Outcomes, 1)
	if err := s.part.Publish(nil, &r, done); err != nil {
		s.t.Fatal(err)
	}
	if o := <-done; o.Err != nil {
		s.t.Fatal(o.Err)
	}
}

func TestRollupWithAWildcardRemovesTheEarlierMatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rules := limits.Rules{Allowed: jetstream.Allowed{Rollups: true}}
		s := openLimited(t, rules)
		for _, subject := range []string{"t.a.1", "t.b.1", "t.a.2"} {
			s.publishWith(subject, "Plain", "")
		}
		s.publishWith("t.a.*", jetstream.RollupHeader, "sub")
		s.publishWith("t.a.3", "Plain", "")
		s.wantMessages(3)
		s.close()
		s.open(rules)
		s.wantMessages(3)
	})
}

// PRODUCE stores headers without checking them, so a log can contain TTL and rollup headers from before the stream
// allowed them.
func TestHeadersThatWereNotAllowedNeverTakeEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openLimited(t, limits.Rules{})
		s.publishWith("t.a", jetstream.TTLHeader, "1m")
		s.publishWith("t.b", jetstream.RollupHeader, "all")
		s.wantMessages(2)
		rules := limits.Rules{Allowed: jetstream.Allowed{Rollups: true, TTLs: true}}
		s.part.Alter(Settings{MessageBytes: 1 << 20, Limits: &rules})
		s.publishWith("t.c", jetstream.TTLHeader, "1m")
		s.wantMessages(3)
		s.close()
		<-time.After(2 * time.Minute)
		s.open(rules)
		s.wantMessages(2)
	})
}

// slowFollowers is the Driver of a leader whose followers confirm removals when the test closes a channel.
type slowFollowers struct {
	otherBrokers
	calls chan chan struct{}
}

func (d slowFollowers) AwaitRemovals(context.Context) error {
	done := make(chan struct{})
	d.calls <- done
	<-done
	return nil
}

func TestLateConfirmationDoesNotCountForALaterRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _, confirm := leadOneFollower(t, &memoryLog{})
		r, d := *p.part.route.Load(), slowFollowers{calls: make(chan chan struct{}, 9)}
		r.driver = d
		p.part.route.current.Store(&r)
		p.part.Alter(Settings{MessageBytes: 1 << 20, Limits: &limits.Rules{}})
		p.publish("a", "b")
		synctest.Wait()
		confirm(2)
		ask := func(action Action) (call chan struct{}) {
			go func() { _, _ = p.part.Ask(t.Context(), Question{Action: action, Offsets: []record.Offset{1}}) }()
			if synctest.Wait(); len(d.calls) == 0 {
				t.Error("the answer has not waited for the followers")
				return make(chan struct{})
			}
			return <-d.calls
		}
		first, late := ask(AskRecord), ask(AskRecord)
		close(first)
		synctest.Wait()
		removing := ask(AskRemove)
		close(late)
		synctest.Wait()
		close(ask(AskRecord))
		close(removing)
	})
}

func TestMarkerThatWasNotedBeforeARestartIsWrittenOnce(t *testing.T) {
	for name, row := range map[string]struct {
		isMissing bool
		next      string // the subject of a message that follows the note
		want      string // the subjects in the log
	}{
		"written and expired":         {false, "", "t.a t.a"},
		"written before a message":    {false, "t.b", "t.a t.a t.b"},
		"missing":                     {true, "", "t.a t.a"},
		"missing before a message":    {true, "t.b", "t.a t.b t.a"},
		"needless after a new record": {true, "t.a", "t.a t.a"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rules := limits.Rules{MarkerTTL: time.Minute, Allowed: jetstream.Allowed{TTLs: true}}
				s := openLimited(t, rules)
				s.publishWith("t.a", jetstream.TTLHeader, "1m")
				if row.isMissing {
					s.log.mu.Lock()
					s.log.fail, s.log.lost = &logio.FullError{Err: storage.ErrFull}, true
					s.log.mu.Unlock()
				}
				<-time.After(time.Minute + roundRetry/2) // the expiry is stored with the note, and the marker has had one attempt
				if row.next != "" {
					s.publishWith(row.next, "Plain", "")
				}
				for range 2 {
					s.close()
					<-time.After(time.Hour)
					s.open(rules)
					if got := s.subjects(); got != row.want {
						t.Errorf("the log has %q, want %q", got, row.want)
					}
				}
			})
		})
	}
}

// subjects lists the subjects of all records that were ever written.
func (s *limited) subjects() string {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	var all []string
	var scanner recordScanner
	for _, b := range s.log.batches {
		_, err := scanner.each(b, func(_ record.Offset, r *record.Record) bool {
			all = append(all, string(jetstream.Subject(r, "t")))
			return true
		})
		if err != nil {
			s.t.Fatal(err)
		}
	}
	return strings.Join(all, " ")
}
