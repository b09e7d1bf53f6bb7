package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/backoff"
	"github.com/trunkline-mq/trunkline/internal/iolock"
	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/internal/switchover"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

const (
	// changesWait is how long a request waits for changes. The mirror sees the changes of its own cluster only afterwards.
	changesWait = time.Second
	// roundTimeMin lets the records of a busy source gather. It is also the wait during a switchover.
	roundTimeMin = 100 * time.Millisecond
	// troubleTimeMax is how long a broker may be unable to describe the groups before the mirror tries another one.
	troubleTimeMax = 20 * time.Second
)

// trunklineSource reads another Trunkline cluster with BACKUP. Besides the topics, it copies all groups and users, and does
// the mirror's part of a switchover.
type trunklineSource struct {
	config  *bridge.Mirror
	dialer  nats.Dialer
	dialOwn ownDialer
	target  *target // nil in Check

	ownClient *trunkline.Client
	conns     *connections
	reads     sync.WaitGroup
	troubled  time.Time // since when the broker reports an error for the groups

	own, source view
	linkMu      iolock.Mutex    // guards link while logs are verified
	link        switchover.Link // as it is stored

	isBusy    bool // the next round has work without any change of the source
	isAwaited bool // by a promotion
	state     followedState
	handover  handoverState
}

func newTrunklineSource(c *bridge.Mirror, dialer nats.Dialer, dialOwn ownDialer) *trunklineSource {
	return &trunklineSource{config: c, dialer: dialer, dialOwn: dialOwn}
}

func (s *trunklineSource) close() {
	s.disconnect()
	if s.ownClient != nil {
		_ = s.ownClient.Close() // it has only read
	}
}

func (s *trunklineSource) disconnect() {
	if s.conns != nil {
		s.conns.close()
	}
	s.reads.Wait()
	s.conns = nil
}

// round waits for changes, applies them, and copies the new records.
func (s *trunklineSource) round(ctx context.Context, r *runner) error {
	s.target = r.target
	begin := time.Now()
	if err := s.prepare(ctx, r); err != nil {
		return err
	}
	if err := s.pollSource(ctx, s.sourceParts(), s.isAwaited || s.link.Role == switchover.Rejoining, s.wait()); err != nil {
		return err
	}
	polled := time.Now()
	if err := s.pollOwn(ctx, s.ownParts()); err != nil {
		return err
	}
	if err := s.settleLink(ctx); err != nil {
		return err
	}
	s.isBusy = !slices.Equal(s.source.parts, s.sourceParts()) || !slices.Equal(s.own.parts, s.ownParts())
	if s.isBusy { // a role has changed
		return nil
	}
	report, err := s.check(ctx, r, begin)
	if err == nil {
		s.isAwaited, err = r.send(ctx, report, s.checkedAt(begin))
	}
	if err != nil {
		return err
	}
	pause := min(max(copyShare*time.Since(polled), roundTimeMin), copyTimeMin)
	if s.isFollowing() {
		s.copy(ctx, r.readyLogs(), time.Now().Add(copyTimeMin))
	}
	if s.source.Fence != 0 {
		pause = roundTimeMin
	}
	return backoff.Sleep(ctx, time.Until(polled.Add(pause)))
}

// checkedAt returns the time since which the round that began at begin has seen the whole source. That is an earlier time
// if the round has skipped the users and groups.
func (s *trunklineSource) checkedAt(begin time.Time) time.Time {
	if s.isFollowing() && !s.state.checked.IsZero() {
		return s.state.checked
	}
	return begin
}

// prepare does what does not need the source, and connects to it.
func (s *trunklineSource) prepare(ctx context.Context, r *runner) error {
	if s.ownClient == nil {
		if err := s.pollOwn(ctx, nil); err != nil {
			return err
		}
	}
	if s.link.Role == switchover.Promoting { // the command may have been interrupted
		if err := s.finish(ctx); err != nil {
			return err
		}
	}
	avoided := ""
	if s.conns != nil && len(s.link.Brokers) > 1 && !s.troubled.IsZero() && time.Since(s.troubled) > troubleTimeMax {
		avoided = s.conns.main.Address()
		s.disconnect()
		s.troubled = time.Time{}
		r.topics = nil
	}
	return s.connect(ctx, avoided)
}

func (s *trunklineSource) connect(ctx context.Context, avoided string) (err error) {
	if s.conns == nil {
		s.source = view{}
		s.conns, err = dialTrunkline(ctx, s.config, s.dialer, s.link.Brokers, avoided)
	} else if failure := s.conns.failure.Load(); failure != nil {
		return fmt.Errorf("read from the source: %w", *failure)
	}
	return err
}

func (s *trunklineSource) wait() time.Duration {
	switch {
	case s.isBusy:
		return 0
	case s.link.Role.HasFence(), s.source.Fence != 0:
		return roundTimeMin
	}
	return changesWait
}

// sourceParts returns what the role needs of the source. An idle mirror costs its source nothing.
func (s *trunklineSource) sourceParts() []string {
	switch {
	case s.link.Role.Follows():
		return allParts
	case s.isSplit():
		return []string{backup.PartTopics, backup.PartLogs}
	}
	return nil
}

func (s *trunklineSource) ownParts() []string {
	switch {
	case s.link.Role == switchover.Rejoining:
		return allParts
	case s.link.Role == switchover.Standby:
		return []string{backup.PartTopics, backup.PartGroups, backup.PartUsers}
	case s.isSuperseded():
		return []string{backup.PartTopics, backup.PartLogs}
	}
	return nil
}

func (s *trunklineSource) pollSource(ctx context.Context, parts []string, confirms bool, wait time.Duration) error {
	err := s.source.poll(ctx, commandOf(s.conns.main), parts, confirms, wait)
	fault, _ := errors.AsType[*trunkline.ServerError](err)
	switch {
	case fault != nil && fault.Code == errcode.NotAllowed:
		return fmt.Errorf("the mirror's user needs the permission backup on the cluster at the source: %w", err)
	case fault != nil && fault.Code == errcode.BadArgs:
		return fmt.Errorf("the source does not know BACKUP CHANGES; upgrade it to 0.6.0 or later: %w", err)
	case err != nil:
		return fmt.Errorf("read the changes of the source: %w", err)
	case s.source.GroupsError == "":
		s.troubled = time.Time{}
	case s.troubled.IsZero():
		s.troubled = time.Now()
	}
	return nil
}

func (s *trunklineSource) pollOwn(ctx context.Context, parts []string) (err error) {
	if s.ownClient == nil {
		s.ownClient, err = s.dialOwn(ctx)
		if err != nil {
			return err
		}
	}
	if err := s.own.poll(ctx, commandOf(s.ownClient), parts, false, 0); err != nil {
		return fmt.Errorf("read the state of this cluster: %w", err)
	}
	s.link = s.own.Cluster.Links[s.config.Name]
	return nil
}

// check applies the state of the source as far as the role allows it, and describes the result.
func (s *trunklineSource) check(ctx context.Context, r *runner, begin time.Time) (report mirroring.Report, _ error) {
	if s.link.Role == "" || s.whyStopped() != "" {
		return s.reportPaused(ctx)
	}
	if err := s.compareWithPrimary(ctx); err != nil {
		return report, err
	}
	if err := r.listTopics(ctx, begin); err != nil {
		return report, err
	}
	if err := s.followTopicDeletions(ctx, r.topics); err != nil {
		return report, err
	}
	if s.whyStopped() != "" {
		return s.reportPaused(ctx)
	}
	r.check(ctx)
	if s.isFollowing() {
		s.followState(ctx, r.topics, begin)
	}
	if s.hasRejoined() {
		s.isBusy = true
		if err := s.finish(ctx); err != nil {
			return report, err
		}
	}
	report = r.report()
	s.completeReport(&report, r.topics)
	return report, nil
}

func (s *trunklineSource) visibility() visibility { return visibility{} }

func (s *trunklineSource) omissions(_ []string, payloadMax int64) []string {
	theirs := int64(s.conns.main.Info().MaxPayload)
	if payloadMax <= 0 || payloadMax >= theirs {
		return nil
	}
	return []string{fmt.Sprintf("limits.payload is %d at the source, but %d here, so larger publishes would fail after a promotion", theirs, payloadMax)}
}
