package quorum

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// three returns the view of the first of three new voters, a, b and c.
func three() view {
	var v view
	for i, name := range []string{"a", "b", "c"} {
		v.all = append(v.all, status{Process: name, Address: name + ":1", Broker: int32(i + 1), Listed: []string{"a", "b", "c"}})
		v.listed = append(v.listed, listed{address: name + ":1", process: name})
	}
	return v
}

// formed is three after they have formed a quorum that a leads.
func formed() view {
	v := three()
	members := []membership{{ID: 1, Name: "1-a"}, {ID: 2, Name: "2-b"}, {ID: 3, Name: "3-c"}}
	for i, m := range members {
		s := &v.all[i]
		s.Cluster = "ours"
		s.Target = quorumID{1, "first"}
		s.Seat = seat{Quorum: s.Target, Confirmed: true, Member: m.Name}
		s.Health = health{Serving: true, HasMajority: true, Leader: i == 0, Members: members}
	}
	return v
}

func disconnectLast(v *view) {
	v.all = v.all[:2]
	v.listed[2].process = ""
}

func addRestoredCopy(v *view) {
	later := quorumID{2, "second"}
	v.all = append(v.all, status{
		Process: "d", Address: "d:1", Broker: 1, Cluster: "ours", Target: later,
		Seat: seat{Quorum: later, Confirmed: true, Member: "1-d"},
	})
}

type row struct {
	name   string
	change func(*view)
	want   string
}

func check(t *testing.T, base func() view, result func(view) any, rows []row) {
	t.Helper()
	for _, r := range rows {
		v := base()
		r.change(&v)
		v.self = v.all[0]
		if got := fmt.Sprint(result(v)); !strings.Contains(got, r.want) {
			t.Errorf("%s: got %q, want %q", r.name, got, r.want)
		}
	}
}

func TestFoundingNeedsAllVotersAndNoExistingData(t *testing.T) {
	check(t, three, func(v view) any { return v.checkFounding() }, []row{
		{"all are new", func(*view) {}, "<nil>"},
		{"one is missing", disconnectLast, "waits for c:1"},
		{"own directory is used", func(v *view) { v.all[0].Cluster = "old" }, "a:1 belongs to a cluster"},
		{"an unlisted broker is used", func(v *view) { v.all = append(v.all, status{Address: "d:1", Cluster: "old"}) }, "d:1 belongs to a cluster"},
		{"two names of one broker", func(v *view) { v.listed[2].process = "b" }, "the same broker"},
		{"lists differ", func(v *view) { v.all[1].Listed = []string{"b"} }, "must be the same"},
		{"another has topics", func(v *view) { v.all[2].Contents = HasTopics }, "waiting for the voter at c:1"},
		{"another has users", func(v *view) { v.all[1].Contents = HasUsers }, "waiting for the voter at b:1"},
		{"two have topics", func(v *view) { v.all[0].Contents, v.all[2].Contents = HasTopics, HasTopics }, "c:1 has topics"},
	})
}

func TestRecoveryNeedsEveryBrokerThatIsNotLost(t *testing.T) {
	recovering := func() view {
		v := formed()
		for i := range v.all {
			v.all[i].Recovering = true
		}
		return v
	}
	check(t, recovering, func(v view) any { return v.checkRecovery(0) }, []row{
		{"all take part", func(*view) {}, "<nil>"},
		{"one is empty", func(v *view) { v.all[2] = status{Process: "c"} }, "<nil>"},
		{"this one is empty", func(v *view) { v.all[0].Cluster = "" }, "has not been part"},
		{"one is missing", disconnectLast, "waits for 1 of the voters at c:1"},
		{"one lacks the flag", func(v *view) { v.all[1].Recovering = false }, "waits for broker 2"},
		{"none is listed", func(v *view) { v.listed = nil }, "list this broker"},
	})
	check(t, recovering, func(v view) any { return v.checkRecovery(1) }, []row{{"one is lost", disconnectLast, "<nil>"}})
}

func TestChooseQuorumTakesNewestConfirmedOfOwnCluster(t *testing.T) {
	provisional := seat{Quorum: quorumID{2, "second"}}
	confirmed := seat{Quorum: provisional.Quorum, Confirmed: true}
	check(t, formed, func(v view) any { return fmt.Sprint(v.chooseQuorum(state{Confirmed: v.self.Seat})) }, []row{
		{"a finished recovery", func(v *view) { v.all[1].Seat = confirmed }, "second"},
		{"another's recovery", func(v *view) { v.all[1].Seat = provisional }, "first"},
		{"a common recovery", func(v *view) { v.all[0].Recovering, v.all[1].Seat = true, provisional }, "second"},
		{"another cluster", func(v *view) { v.all[1] = status{Cluster: "theirs", Seat: confirmed} }, "first"},
		{"a restored copy that lists these voters", addRestoredCopy, "first"},
		{"a new broker beside that copy", func(v *view) { addRestoredCopy(v); v.all[0].Seat = seat{} }, "first"},
		{"a new broker that reaches only that copy", func(v *view) {
			disconnectLast(v)
			v.all = v.all[:1]
			addRestoredCopy(v)
			v.all[0].Seat = seat{}
		}, "{0 }"},
		{"a new broker with a wrong list", func(v *view) { v.listed, v.all[0].Seat = v.listed[:1], seat{} }, "first"},
		{"a new broker between two clusters", func(v *view) { v.all[0].Cluster, v.all[1].Cluster = "", "theirs" }, "different clusters"},
	})
}

func TestLeaderChangesMembersWithoutLosingMajority(t *testing.T) {
	join := func(v *view, name memberName) {
		v.all = append(v.all, status{Broker: name.broker(), Joining: true, Seat: seat{Quorum: v.all[0].Target, Member: name}})
	}
	after := func(removed ...int32) func(view) any {
		return func(v view) any { return v.changes(v.self.Health.Members, removed) }
	}
	check(t, formed, after(), []row{
		{"a voter is down", disconnectLast, "[]"},
		{"a new voter", func(v *view) { join(v, "4-d") }, "[{add {0 4-d false}}]"},
		{"a wiped voter", func(v *view) { disconnectLast(v); join(v, "3-d") }, "[{remove {3 3-c false}}]"},
		{"its predecessor runs", func(v *view) { join(v, "3-d") }, "[]"},
		{"a new voter waits for a learner, which does not run yet", func(v *view) { v.all[0].Health.Members[2].Learner = true; join(v, "4-d") }, "[]"},
		{"a learner", func(v *view) { v.all[0].Health.Members[2].Learner, v.all[2].Health.Learning = true, true }, "[{promote {3 3-c true}}]"},
	})
	check(t, formed, after(2, 4), []row{
		{"a removed broker", func(*view) {}, "[{remove {2 2-b false}}]"},
		{"its vote is needed, and another asks for one", func(v *view) { disconnectLast(v); join(v, "4-d") }, "[]"},
	})
	check(t, formed, after(1), []row{{"the leader is removed", func(*view) {}, "[{hand over to {2 2-b false}}]"}})
}

func TestLeaderWithASlowDiskHandsOver(t *testing.T) {
	with := func(r metadata.Roster) func(view) any { return func(v view) any { return v.leaveSlowDisk(r) } }
	check(t, formed, with(metadata.Roster{Slow: []int32{2}}), []row{{"a follower is slow", func(*view) {}, "[]"}})
	check(t, formed, with(metadata.Roster{Slow: []int32{1}}), []row{
		{"the leader is slow", func(*view) {}, "[{hand over to {2 2-b false}}]"},
		{"the next member learns", func(v *view) { v.all[0].Health.Members[1].Learner = true }, "[]"},
		{"the majority needs the slow voter", disconnectLast, "[]"},
	})
	check(t, formed, with(metadata.Roster{Slow: []int32{1, 2}}), []row{
		{"the next member is slow too", func(*view) {}, "[{hand over to {3 3-c false}}]"},
		{"the fast member is down", disconnectLast, "[]"},
	})
}

func TestWarningsReportProblemsThatNeedAnOperator(t *testing.T) {
	check(t, formed, func(v view) any { return v.warnings() }, []row{
		{"healthy", func(*view) {}, "[]"},
		{"down", disconnectLast, "trunkline cluster rm 3"},
		{"failing", func(v *view) { v.all[1].Health, v.all[1].Problem = health{}, errDiskFull.Error() }, "broker 2 does not take part: its disk is full"},
		{"unlisted", func(v *view) { v.listed = v.listed[:1] }, "lacks the voter at b:1 and c:1"},
		{"only its broker is frozen", func(v *view) { v.listed[1].process = "" }, "broker 2 takes part, but accepts no connections at b:1"},
		{"stranger", func(v *view) { v.listed = append(v.listed, listed{address: "d:1"}) }, "without a voter: d:1"},
		{"even", func(v *view) { v.all[0].Health.Members = v.all[0].Health.Members[:2] }, "number of voters is 2"},
		{"restored copy", addRestoredCopy, "broker 1 at d:1 uses a later metadata quorum"},
		{"corrupt", func(v *view) { v.all[1].Health.Corrupt = true }, "broker 2 is corrupt"},
		{"disputed", func(v *view) { v.all[1].Health.Disputed = true }, "broker 2 differs"},
		{"crowded", func(v *view) { v.all[0].Health.Crowded = true }, "more than 80%"},
		{"full", func(v *view) { v.all[0].Health.Full = true }, quotaIsHit},
	})
}

func TestMembersThatNoListConnectsAreIntroduced(t *testing.T) {
	introduce := func(v *view) { v.all[1].Contacts = map[string]string{"a": "a:1", "c": "c:1", "d": "d:1"} }
	check(t, formed, func(v view) any { return v.unmet() }, []row{
		{"a new voter", introduce, "[d:1]"},
		{"another quorum", func(v *view) { introduce(v); v.all[1].Target.ID = "other" }, "[]"},
	})
}

func TestVoterWithoutItsLogIsNotStarted(t *testing.T) {
	v := formed()
	v.self = v.all[0]
	s := supervisor{opt: Options{Dir: t.TempDir()}, name: "1-a"}
	if err := s.start(v, v.self.Seat); !errors.Is(err, errFilesLost) {
		t.Errorf("start: %v", err)
	}
}

func TestLeaderThatMissesItsSuccessorIsKilled(t *testing.T) {
	for term, want := range map[uint64]error{1: nil, 3: errPaused} {
		m := &member{prober: newProber(Options{})}
		m.life, m.kill = context.WithCancelCause(t.Context())
		m.record(health{Serving: true, Leader: true, Term: 2})
		s := supervisor{name: "2-b", history: history{lagsSince: time.Now()}}
		s.current.Store(m)
		v := formed()
		v.all[0].Health.Term = term
		v.self = v.all[1]
		if err := s.supervise(v, v.self.Seat); err != nil || !errors.Is(m.cause(), want) {
			t.Errorf("beside a leader of term %d: %v, %v", term, m.cause(), err)
		}
	}
}

func TestSlowMemberIsKilledOnlyAfterItsStartOrAStretchedStall(t *testing.T) {
	for name, row := range map[string]struct {
		took, age time.Duration // took is 0 until the member has started
		want      error
	}{
		"starting":            {0, time.Minute, nil},
		"hanging at start":    {0, 3 * time.Minute, errStalled},
		"lagging":             {time.Second, time.Minute, errStalled},
		"slow and lagging":    {10 * time.Second, time.Minute, nil},
		"slow and never done": {10 * time.Second, 3 * time.Minute, errStalled},
	} {
		m := &member{prober: newProber(Options{}), began: time.Now().Add(-row.age)}
		m.life, m.kill = context.WithCancelCause(t.Context())
		m.took.Store(int64(row.took))
		m.started.Store(row.took > 0)
		s := supervisor{name: "2-b", history: history{lagsSince: m.began}}
		s.current.Store(m)
		v := formed()
		v.all[0].Health.Term = 1
		v.self = v.all[1]
		if err := s.supervise(v, v.self.Seat); err != nil || !errors.Is(m.cause(), row.want) {
			t.Errorf("%s: %v, %v", name, m.cause(), err)
		}
	}
}

func TestMemberStretchFollowsTheShortestStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for earlier, want := range map[time.Duration]time.Duration{0: 9 * time.Second, time.Second: time.Second, time.Minute: 9 * time.Second} {
			m := &member{began: time.Now().Add(-18 * time.Second)}
			m.took.Store(int64(earlier))
			if err := m.readOutput(strings.NewReader(Started), slog.New(slog.DiscardHandler)); err != nil || m.stretch(time.Second) != want {
				t.Errorf("after an earlier start of %v, the limit is %v: %v", earlier, m.stretch(time.Second), err)
			}
		}
	})
}

func TestOnlyStalledLeaderIsFencedAndStaysSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newProber(Options{Session: 6 * time.Second})
		follows := health{Serving: true, HasMajority: true}
		leads := health{Serving: true, HasMajority: true, Leader: true, Term: 2}
		for i, step := range []struct {
			found  health
			pause  time.Duration
			fenced bool
		}{
			{leads, 2 * time.Second, false},
			{follows, time.Hour, false},
			{leads, 2 * time.Second, false},
			{health{Serving: true, Leader: true, Term: 2}, 3 * time.Second, false},
			{health{}, 2 * time.Second, true},
			{follows, 0, true},
		} {
			p.record(step.found)
			<-time.After(step.pause)
			if p.isFenced() != step.fenced {
				t.Fatalf("step %d: fenced is %t", i, p.isFenced())
			}
		}
		member, plugin := net.Pipe()
		var sending sync.WaitGroup
		defer sending.Wait()
		sending.Go(func() { _, _ = member.Write([]byte("revoke")) })
		if n, err := (fenced{plugin, p}).Read(make([]byte, 10)); n != 0 || !errors.Is(err, errPaused) {
			t.Errorf("a fenced member has sent %d bytes: %v", n, err)
		}
	})
}

func TestLoadStateRejectsCorruptAndNewerFiles(t *testing.T) {
	for text, want := range map[string]string{"": "is corrupt", "{}": "is corrupt", `{"format":2}`: "newer version"} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, stateName), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := loadState(dir); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestCopiedFilesRunOnlyIfAMajorityNeedsThem(t *testing.T) {
	starting := func() view {
		v := formed()
		for i := range v.all {
			v.all[i].Health = health{}
		}
		return v
	}
	check(t, starting, func(v view) any { return v.needsCopies() }, []row{
		{"the others have their files", func(*view) {}, "false"},
		{"one is missing", disconnectLast, "false"},
		{"one has not chosen its quorum", func(v *view) { v.all[2] = status{Process: "c"} }, "false"},
		{"one is wiped", func(v *view) { v.all[2].Seat = seat{} }, "true"},
		{"two copies", func(v *view) { v.all[1].Copied = true }, "true"},
		{"another copy was enough", func(v *view) { v.all[1].Copied = true; v.all[2].Health.HasMajority = true }, "false"},
		{"the only voter", func(v *view) { v.all = v.all[:1]; v.listed = v.listed[:1] }, "true"},
	})
}

func TestReserveIsReleasedWhileTheMemberIsStarved(t *testing.T) {
	dir := t.TempDir()
	for _, starved := range []bool{false, true, false} {
		if err := adjustReserve(dir, starved, true); err != nil {
			t.Fatal(err)
		}
		file, err := os.Stat(filepath.Join(dir, reserveName))
		if err != nil || (file.Size() == 0) != starved {
			t.Fatalf("starved = %v: the reserve is %+v, %v", starved, file, err)
		}
	}
}

func TestMemberIsCorruptOnlyIfAMajorityDiffers(t *testing.T) {
	for name, c := range map[string]struct {
		others []uint32
		voters int
		want   verdict
	}{
		"alone":                 {nil, 1, intact},
		"no response":           {nil, 3, unknown},
		"another is corrupt":    {[]uint32{2, 1}, 3, intact},
		"both others differ":    {[]uint32{2, 2}, 3, corrupt},
		"one against one":       {[]uint32{2}, 3, disputed},
		"all differ":            {[]uint32{2, 3}, 3, disputed},
		"two of five differ":    {[]uint32{2, 2}, 5, disputed},
		"two of five are equal": {[]uint32{1}, 5, unknown},
	} {
		if got := judge(1, c.others, c.voters); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

func TestFailedRepairOfTheLogReleasesTheReserve(t *testing.T) {
	quiet := slog.New(slog.DiscardHandler)
	s := supervisor{opt: Options{Logger: quiet}}
	s.noteExit(new(member).readOutput(strings.NewReader(`fatal: failed to repair WAL: {"error": "unexpected EOF"}`), quiet))
	if !s.starved.Load() || s.crashes != 1 {
		t.Errorf("starved is %t after %d crashes", s.starved.Load(), s.crashes)
	}
}
