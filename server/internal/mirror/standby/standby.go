// Package standby copies a whole Trunkline cluster: its topics, groups and users. It runs as the mirror with the option
// trunkline, and does the mirror's part of a switchover.
//
// A round waits for the changes of the primary, compares them with the state of its own cluster, lets a mirror.Runner check
// the topics, and copies the new records. Package switchover has the roles and the steps of the command. In the server's
// other packages, the files with standby in their names have the parts that the server does itself.
package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
)

const (
	// changesWait is how long a request waits for changes. The mirror sees the changes of its own cluster only afterwards.
	changesWait = time.Second
	// roundTimeMin lets the records of a busy source gather. It is also the wait during a switchover.
	roundTimeMin = 100 * time.Millisecond
	// troubleTimeMax is how long a broker may be unable to describe the groups before the mirror tries another one.
	troubleTimeMax = 20 * time.Second
)

// standby reads the primary with BACKUP. It is the mirror.Source of the checks that its own rounds run.
type standby struct {
	config  *bridge.Mirror
	dialer  nats.Dialer
	dialOwn mirror.OwnDialer
	target  *mirror.Target // nil in mirror.Check

	ownClient *trunkline.Client
	conns     *connections
	reads     sync.WaitGroup
	troubled  time.Time // when the broker began to report an error for the groups

	own, source view
	linkMu      iolock.Mutex    // guards link while logs are verified
	link        switchover.Link // the stored role of this cluster

	described map[*mirror.SourceTopic]*primaryTopic // the results of the last call of Describe
	progress  progressTable

	isBusy    bool // the next round has work without any change of the source
	isAwaited bool // a promotion waits for a confirmed check
	state     followedState
	handover  handoverState
}

func newStandby(c *bridge.Mirror, dialer nats.Dialer, dialOwn mirror.OwnDialer) *standby {
	return &standby{config: c, dialer: dialer, dialOwn: dialOwn, described: make(map[*mirror.SourceTopic]*primaryTopic)}
}

// Start starts a mirror with the option trunkline, which connects in the background. The caller must close it.
func Start(c mirror.Config, dialer nats.Dialer, log *slog.Logger) (bridge.Bridge, error) {
	return mirror.StartTask(c, dialer, log, func(ctx context.Context, session nats.Session) error {
		s := newStandby(&c.Mirror, dialer, session.Dial)
		defer s.Close()
		r := mirror.NewRunner(&c.Mirror, s, session, log)
		defer r.Target.Close()
		s.target = r.Target
		for {
			if err := s.round(ctx, r); err != nil {
				return cmp.Or(context.Cause(ctx), err)
			}
		}
	})
}

// OpenForCheck implements mirror.ClusterOpener.
func OpenForCheck(c *bridge.Mirror, dialer nats.Dialer, dialOwn mirror.OwnDialer) mirror.Source {
	return newStandby(c, dialer, dialOwn)
}

func (s *standby) Close() {
	s.disconnect()
	if s.ownClient != nil {
		_ = s.ownClient.Close() // it has only read
	}
}

func (s *standby) disconnect() {
	if s.conns != nil {
		s.conns.close()
	}
	s.reads.Wait()
	s.conns = nil
}

// round waits for changes, applies them, and copies the new records.
func (s *standby) round(ctx context.Context, r *mirror.Runner) error {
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
		s.isAwaited, err = r.Send(ctx, report, s.checkedAt(begin))
	}
	if err != nil {
		return err
	}
	pause := min(max(mirror.CopyShare*time.Since(polled), roundTimeMin), mirror.CopyTimeMin)
	if s.isFollowing() {
		s.Copy(ctx, r.ReadyLogs(), time.Now().Add(mirror.CopyTimeMin))
	}
	if s.source.Fence != 0 {
		pause = roundTimeMin
	}
	return backoff.Sleep(ctx, time.Until(polled.Add(pause)))
}

// checkedAt returns the time since which the round that began at begin has seen the whole source. That is an earlier time
// if the round has skipped the users and groups.
func (s *standby) checkedAt(begin time.Time) time.Time {
	if s.isFollowing() && !s.state.checked.IsZero() {
		return s.state.checked
	}
	return begin
}

// prepare reads the role of this cluster, finishes an interrupted promotion, and connects to the source.
func (s *standby) prepare(ctx context.Context, r *mirror.Runner) error {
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
		r.Topics = nil
	}
	return s.connect(ctx, avoided)
}

func (s *standby) connect(ctx context.Context, avoided string) (err error) {
	if s.conns == nil {
		s.source = view{}
		s.conns, err = dialPrimary(ctx, s.config, s.dialer, s.link.Brokers, avoided)
	} else if failure := s.conns.failure.Load(); failure != nil {
		return fmt.Errorf("read from the source: %w", *failure)
	}
	return err
}

func (s *standby) wait() time.Duration {
	switch {
	case s.isBusy:
		return 0
	case s.link.Role.HasFence(), s.source.Fence != 0:
		return roundTimeMin
	}
	return changesWait
}

// sourceParts returns what the role needs of the source. An idle mirror costs its source nothing.
func (s *standby) sourceParts() []string {
	switch {
	case s.link.Role.Follows():
		return allParts
	case s.isSplit(), s.isSuperseded():
		return []string{backup.PartTopics, backup.PartLogs}
	}
	return nil
}

func (s *standby) ownParts() []string {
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

// pollSource applies the source's next changes to its view, and explains the errors that an operator can fix.
func (s *standby) pollSource(ctx context.Context, parts []string, confirms bool, wait time.Duration) error {
	err := s.source.poll(ctx, commandOf(s.conns.main), parts, confirms, wait)
	fault, _ := errors.AsType[*trunkline.ServerError](err)
	switch {
	case fault != nil && fault.Code == errcode.NotAllowed:
		return fmt.Errorf("the mirror's user needs the permission backup on the cluster at the source: %w", err)
	case err != nil:
		return fmt.Errorf("read the changes of the source: %w", err)
	case s.source.GroupsError == "":
		s.troubled = time.Time{}
	case s.troubled.IsZero():
		s.troubled = time.Now()
	}
	return nil
}

// pollOwn applies this cluster's changes to its view, and reads the stored role.
func (s *standby) pollOwn(ctx context.Context, parts []string) (err error) {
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
func (s *standby) check(ctx context.Context, r *mirror.Runner, begin time.Time) (report mirroring.Report, _ error) {
	if s.link.Role == "" || s.whyStopped() != "" {
		return s.reportPaused(ctx)
	}
	if err := s.compareWithPrimary(ctx); err != nil {
		return report, err
	}
	if err := r.ListTopics(ctx, begin); err != nil {
		return report, err
	}
	if err := s.followTopicDeletions(ctx, r.Topics); err != nil {
		return report, err
	}
	if s.whyStopped() != "" {
		return s.reportPaused(ctx)
	}
	r.Check(ctx)
	s.progress.keepOnly(mirror.LogsOf(r.Topics))
	if s.isFollowing() {
		s.followState(ctx, r.Topics, begin)
	}
	if s.hasRejoined() {
		s.isBusy = true
		if err := s.finish(ctx); err != nil {
			return report, err
		}
	}
	report = r.Report()
	s.completeReport(&report, r.Topics)
	return report, nil
}

func (s *standby) Visibility() mirror.Visibility { return mirror.Visibility{} }

func (s *standby) Omissions(_ []string, payloadMax int64) []string {
	theirs := int64(s.conns.main.Info().MaxPayload)
	if payloadMax <= 0 || payloadMax >= theirs {
		return nil
	}
	return []string{fmt.Sprintf("limits.payload is %d at the source, but %d here, so larger publishes would fail after a promotion", theirs, payloadMax)}
}
