package sourcing

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// source is one source of a stream, while this broker leads the stream.
type source struct {
	stream     *stream
	config     setting.Source
	key        string
	isMigrated bool
	to         *commitlog.Partition
	epoch      record.Epoch // identifies the leadership
	mapping    mapping      // set by run

	mu      sync.Mutex
	origin  *broker.Topic // nil: it has no copiers
	copiers []*copier     // by partition
	trouble trouble       // while it has no copiers
}

// trouble is a lasting failure.
type trouble struct {
	err   *errcode.Error // nil: there is none
	since time.Time
}

// set returns true if the failure is a new one.
func (t *trouble) set(err *errcode.Error) bool {
	isNew := err != nil && (t.err == nil || t.err.Code != err.Code)
	if t.err == nil {
		t.since = time.Now()
	}
	t.err = err
	return isNew
}

// run follows the topics that have the origin's name.
func (s *source) run(ctx context.Context) {
	var invalid error
	s.mapping, invalid = newMapping(&s.config, s.stream.topic.Transform)
	topics := s.stream.runner.broker.Topics()
	for ctx.Err() == nil {
		changed := topics.NextChange()
		switch origin := topics.LookupFolded(s.config.Name); {
		case invalid != nil:
			s.report(&s.trouble, errcode.From(invalid, errcode.BadSetting))
		case origin == nil || origin.Set.IsKept:
			s.report(&s.trouble, errNoOrigin(&s.config))
		default:
			s.report(&s.trouble, nil)
			s.copyAll(ctx, origin)
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func errNoOrigin(s *setting.Source) *errcode.Error {
	return errcode.New(errcode.UnknownTopic, fmt.Sprintf("stream not found: the origin %s does not exist", s.Name), "create it, or remove the source")
}

// report stores the result of an attempt, and logs a new failure. A full stream is no reason for that.
func (s *source) report(t *trouble, err *errcode.Error) {
	s.mu.Lock()
	isNew := t.set(err)
	s.mu.Unlock()
	if isNew && err != errReplaced && !isFull(err) {
		s.stream.runner.log.Warn("a source of a stream waits; will retry", "stream", s.stream.topic.Meta.Name, "origin", s.config.Name, "err", err)
	}
}

// copyAll runs a copier for each partition, until the origin is deleted.
func (s *source) copyAll(ctx context.Context, origin *broker.Topic) {
	var tasks sync.WaitGroup
	defer s.setCopiers(nil, nil)
	defer tasks.Wait()
	copying, cancel := context.WithCancel(ctx)
	defer cancel()
	var copiers []*copier
	for {
		origin = origin.Current()
		for id := len(copiers); id < min(int(origin.Meta.Partitions), bridging.SourcesMax); id++ {
			c := newCopier(s, origin, partition.ID(id))
			copiers = append(copiers, c)
			tasks.Go(func() {
				c.run(copying)
				if ctx.Err() == nil {
					c.noteDeletion(ctx)
				}
			})
		}
		s.setCopiers(origin, copiers)
		select {
		case <-origin.Altered():
		case <-origin.Gone():
			return
		case <-ctx.Done():
			return
		}
	}
}

func (s *source) setCopiers(origin *broker.Topic, all []*copier) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.origin = origin
	s.copiers = all
}

// owner returns the user whose rights apply. As with schedules, that user must exist, because a
// restore adds the users after the topics.
func (s *source) owner() (Owner, *errcode.Error) {
	users := s.stream.runner.broker.Users().Current()
	user := users.Resolve(cmp.Or(s.stream.topic.Set.Stream.Owner, access.Local))
	if users.User(user) == nil {
		return Owner{}, errcode.New(errcode.NotAllowed, fmt.Sprintf("the stream's owner %.64q is not a user", user), "update the stream to become its owner")
	}
	return Owner{users, user}, nil
}

// refusal returns why the source may not write messages of the origin now, or nil.
func (s *source) refusal(origin *broker.Topic) *errcode.Error {
	t, err := s.stream.current()
	if err != nil {
		return err
	}
	owner, err := s.owner()
	switch {
	case err != nil:
		return err
	case origin.Set.Restoring:
		return errcode.New(errcode.StorageUnavailable, "the origin is being restored", "finish the restore")
	}
	if t.Transform != nil {
		err = owner.refusal(access.Produce, t.Transform.Pattern())
	}
	return cmp.Or(
		err,
		owner.Refusal(&s.config, origin, written(t)),
		OriginRefusal(&s.config, origin),
		s.stream.runner.CycleRefusal(t.Meta.Name, s.key),
	)
}

// written returns what a write to the name of a topic reaches.
func written(t *broker.Topic) []string { return append(t.Set.Patterns(), t.Meta.Name) }

// SizeRefusal returns an error if the origins of some sources have too many partitions. A missing origin counts as one.
func SizeRefusal(topics *broker.Table, sources []setting.Source) *errcode.Error {
	total := 0
	for _, s := range sources {
		total++
		if origin := topics.LookupFolded(s.Name); origin != nil {
			total += int(origin.Meta.Partitions) - 1
		}
	}
	if total <= bridging.SourcesMax {
		return nil
	}
	return errcode.New(errcode.LimitExceeded, fmt.Sprintf("the sources of the stream have %d partitions, and the limit is %d", total, bridging.SourcesMax),
		"divide the sources among several streams")
}
