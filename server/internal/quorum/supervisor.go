package quorum

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
)

const (
	// crashesMax is the number of crashes in a row after which a member's files count as unusable.
	crashesMax = 3
	// stableTime is how long a member must work before its earlier crashes are forgotten.
	stableTime = 10 * time.Second
	// stallTime is how long a member may lag while the others have a majority. It grows with each attempt, because a
	// large database takes long to fetch.
	stallTime = 20 * time.Second
	// startTime is how long a member may take to load its files. Only then can it begin to catch up.
	startTime = 2 * time.Minute
)

var restartPauses = backoff.Backoff{Min: 200 * time.Millisecond, Max: 3 * time.Second}

var (
	errStalled   = errors.New("it has not caught up with the other voters")
	errFilesLost = errors.New("its files are missing")
)

// supervisor keeps the process of this broker's member running. Only current and keepReserve are for other goroutines.
type supervisor struct {
	opt     Options
	changed wake.Signal
	current atomic.Pointer[member] // nil while no process runs
	starved atomic.Bool            // the member keeps failing on a full disk
	name    memberName
	corrupt memberName    // the last member that has failed an audit
	fastest time.Duration // shortest start of the processes that have ended, or 0
	history
}

// history records how the processes of one member have fared since it last worked.
type history struct {
	exits     int
	crashes   int // exits that neither a full disk nor a pause explains
	lastError error
	restartAt time.Time
	lagsSince time.Time
}

func newSupervisor(o Options, changed wake.Signal) *supervisor {
	return &supervisor{opt: o, changed: changed}
}

// supervise starts, stops or kills the process as a seat requires. It returns why the member has last failed.
func (s *supervisor) supervise(v view, own seat) error {
	if own.Member != s.name {
		s.stop()
		s.name = own.Member
		s.history = history{}
	}
	m := s.current.Load()
	switch {
	case s.name == "":
	case m == nil && time.Now().Before(s.restartAt):
	case m == nil:
		if err := s.start(v, own); err != nil {
			s.noteExit(err)
		}
	case m.hasExited():
		s.stop()
		s.noteExit(m.cause())
	case m.health().HasMajority:
		s.lastError = nil
		s.starved.Store(false)
		if time.Since(m.began) > stableTime {
			s.history = history{}
		}
		s.lagsSince = time.Now()
	case m.leadingTerm() > 0 && m.leadingTerm() < v.leaderTerm(): // it has not noticed its successor; see prober
		m.kill(errPaused)
	case m.leadingTerm() == 0 && v.leaderTerm() == 0, !m.started.Load() && time.Since(m.began) < startTime:
		s.lagsSince = time.Now()
	case time.Since(s.lagsSince) > m.stretch(stallTime)*time.Duration(1+s.crashes):
		m.kill(errStalled)
	}
	return s.lastError
}

// leaderTerm returns the newest term in which a leader has a majority, or 0.
func (v view) leaderTerm() (term uint64) {
	for _, s := range v.all {
		if v.hasMember(s) && s.Health.Leader && s.Health.HasMajority {
			term = max(term, s.Health.Term)
		}
	}
	return term
}

// start starts the member, unless it still waits for the leader to add it.
func (s *supervisor) start(v view, own seat) error {
	members := v.members()
	at := slices.IndexFunc(members, func(m membership) bool { return m.Name == s.name })
	switch {
	case !own.Confirmed || hasLog(s.opt.Dir, s.name):
		members = []membership{{Name: s.name}}
	case at < 0:
		return nil
	case !members[at].Learner: // it would have forgotten its votes
		return errFilesLost
	}
	var urls []string
	for _, m := range members {
		urls = append(urls, fmt.Sprintf("%s=%s", m.Name, m.Name.url()))
	}
	m, err := startMember(s.opt, s.changed, MemberConfig{
		Name: string(s.name), Dir: filepath.Join(s.opt.Dir, string(s.name)), URL: s.name.url(),
		Members: strings.Join(urls, ","), Founds: !own.Confirmed, Quota: s.opt.Quota, OperationsMax: operationsMax,
	}, s.fastest)
	s.current.Store(m)
	s.lagsSince = time.Now()
	return err
}

func (s *supervisor) noteExit(err error) {
	if s.lastError == nil || s.lastError.Error() != err.Error() {
		s.opt.Logger.Warn("this broker's voter has stopped; will retry", "err", err)
	}
	s.exits++
	switch {
	case errors.Is(err, errDiskFull):
		s.starved.Store(s.exits >= crashesMax)
	case errors.Is(err, errUnrepaired):
		s.starved.Store(true)
		s.crashes++
	case errors.Is(err, errCorrupt):
		s.corrupt = s.name
	case !errors.Is(err, errPaused) && !errors.Is(err, errNotStarted):
		s.crashes++
	}
	s.lastError = err
	s.restartAt = time.Now().Add(restartPauses.Pause(s.exits))
}

func (s *supervisor) isBroken(name memberName) bool {
	return name == s.name && (name != "" && name == s.corrupt || s.crashes >= crashesMax && s.current.Load() == nil)
}

func (s *supervisor) health(name memberName) health {
	if m := s.current.Load(); m != nil && name == s.name {
		h := m.health()
		h.Unaudited = !m.audited.Load()
		h.Disputed = m.disputed.Load()
		h.Corrupt = name == s.corrupt
		return h
	}
	return health{}
}

func (s *supervisor) stop() {
	if m := s.current.Load(); m != nil {
		m.stop()
		s.fastest = time.Duration(m.took.Load())
		s.current.Store(nil)
	}
}

// keepReserve adjusts the reserve until ctx ends. It has its own goroutine, because the disk may hang.
func (s *supervisor) keepReserve(ctx context.Context) {
	for backoff.AwaitTick(ctx, idleEvery) {
		m := s.current.Load()
		err := adjustReserve(s.opt.Dir, s.starved.Load(), m != nil && m.health().HasMajority)
		if err != nil {
			s.opt.Logger.Debug("cannot adjust the disk space reserved for the metadata", "err", err)
		}
	}
}
