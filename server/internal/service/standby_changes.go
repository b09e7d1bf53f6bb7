package service

import (
	"context"
	"encoding/json"
	"reflect"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/roster"
)

const (
	// changesPause is how often a waiting request looks at what cannot wake it, such as the groups of other brokers.
	changesPause = 250 * time.Millisecond
	// confirmTime limits one attempt to confirm a fence.
	confirmTime = 8 * time.Second
)

// changeFeed answers BACKUP CHANGES on one connection, and remembers what it has sent.
type changeFeed struct {
	svc     *Service
	mu      iolock.Mutex // held during a request, so that the end of the connection waits for it
	isLocal bool         // the client is a mirror of this server
	changeSession
}

// changeSession lasts from one full result to the next.
type changeSession struct {
	number int64
	parts  []string
	topics *broker.BackupWatch // nil without that part
	groups *roster.GroupWatch  // the same
	users  *access.Set

	followingDue time.Time // when last.Cluster.Following is outdated

	hasUsers bool           // users is set
	last     backup.Changes // without its lists
}

// changes returns when the state differs from the last result, or the wait is over. ctx must end with the connection.
func (c *Client) changes(ctx context.Context, r request.BackupChanges) (backup.Changes, *errcode.Error) {
	if c.feed == nil {
		c.feed = &changeFeed{svc: c.svc, isLocal: c.User() == access.Local}
		context.AfterFunc(ctx, c.feed.close)
	}
	f := c.feed
	f.mu.Lock()
	defer f.mu.Unlock()
	if ctx.Err() != nil {
		return backup.Changes{}, errcode.New(errcode.ShuttingDown, "the connection has ended", "connect again")
	}
	isFull := r.After == 0 || r.After != f.number || !slices.Equal(r.Parts, f.parts)
	if isFull {
		f.restartLocked(r.Parts)
		if c.User() != access.Local {
			c.audit("BACKUP CHANGES", nil)
		}
	}
	result, err := f.awaitLocked(ctx, r, isFull)
	if err != nil { // the watches may have passed changes that the client does not get
		f.number = 0
		return backup.Changes{}, metadataError(err)
	}
	f.number++
	result.Number = f.number
	result.IsFull = isFull
	return result, nil
}

func (f *changeFeed) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.restartLocked(nil)
}

func (f *changeFeed) restartLocked(parts []string) {
	if f.topics != nil {
		f.topics.Close()
	}
	f.changeSession = changeSession{number: f.number, parts: parts}
	if slices.Contains(parts, backup.PartTopics) {
		f.topics = f.svc.opt.Broker.Backups().Watch(slices.Contains(parts, backup.PartLogs))
	}
	if slices.Contains(parts, backup.PartGroups) {
		f.groups = f.svc.opt.Groups.WatchGroups()
	}
}

func (f *changeFeed) awaitLocked(ctx context.Context, r request.BackupChanges, isFull bool) (backup.Changes, error) {
	late := time.After(r.Wait)
	var woken <-chan struct{}
	if f.topics != nil {
		woken = f.topics.Woken()
	}
	for isLate := r.Wait == 0; ; {
		result, isNews, err := f.collectLocked(ctx, r.Confirm, isFull)
		if err != nil || isNews || isLate || isFull || r.Confirm {
			return result, err
		}
		select {
		case <-woken:
		case <-time.After(changesPause):
		case <-late:
			isLate = true
		case <-ctx.Done():
			return result, ctx.Err()
		}
	}
}

// collectLocked reads the groups before the logs, so that no position is ahead of its records.
func (f *changeFeed) collectLocked(ctx context.Context, confirms, isFull bool) (result backup.Changes, isNews bool, _ error) {
	b := f.svc.opt.Broker
	if confirms || isFull { // an earlier connection may have had a broker with newer state
		if err := f.refresh(ctx); err != nil && (confirms || !b.Peers().IsMetadataAway()) {
			return result, false, err
		}
	}
	result.Cluster = f.svc.describeForStandby()
	result.Cluster.Following = f.followingLocked(ctx)
	term, isFinal := f.checkFence(ctx, &result)
	confirms = confirms || term != 0 && !isFinal
	if f.groups != nil {
		f.groups.Collect(ctx, confirms, &result)
	}
	if f.topics != nil {
		if err := f.topics.Collect(ctx, confirms, &result); err != nil {
			return result, false, err
		}
	}
	f.collectUsers(&result)
	result.IsConfirmed = confirms || isFinal
	lacksTopic := slices.ContainsFunc(result.Topics, func(t backup.ChangedTopic) bool { return t.Error != "" })
	if isFinal || result.GroupsError == "" && !lacksTopic {
		result.Fence = term
	}
	summary := backup.Changes{Cluster: result.Cluster, Fence: result.Fence, FencePending: result.FencePending, GroupsError: result.GroupsError}
	summary.Risks = result.Risks
	summary.Cluster.NowMilli = 0
	isNews = len(result.Topics)+len(result.GoneTopics)+len(result.Logs)+len(result.Groups)+len(result.GoneGroups) > 0 ||
		result.Users != nil || !reflect.DeepEqual(summary, f.last)
	f.last = summary
	return result, isNews, nil
}

// refresh makes the broker's links and users the stored ones.
func (f *changeFeed) refresh(ctx context.Context) error {
	b := f.svc.opt.Broker
	if _, err := b.Links().Refresh(ctx); err != nil {
		return err
	}
	return b.Users().Refresh(ctx)
}

// checkFence returns the term of a confirmed fence, or 0. isFinal means that an earlier result has had the state after it.
func (f *changeFeed) checkFence(ctx context.Context, into *backup.Changes) (term int64, isFinal bool) {
	_, l := into.Cluster.Links.Fence()
	hasEverything := f.groups != nil && slices.Contains(f.parts, backup.PartLogs)
	switch {
	case l.Role == "" || !hasEverything:
		return 0, false
	case f.last.Fence == l.Term:
		return l.Term, true
	}
	if err := f.confirmFence(ctx); err != nil {
		into.FencePending = errcode.From(err, errcode.StorageUnavailable).What
		return 0, false
	}
	return l.Term, false
}

// confirmFence asks in this order, because only the coordinators can end the transactions that still write to the logs.
func (f *changeFeed) confirmFence(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, confirmTime)
	defer cancel()
	links := f.svc.opt.Broker.Links()
	if err := links.ConfirmBrokers(ctx); err != nil {
		return err
	}
	if fault := f.svc.opt.Groups.ConfirmFence(ctx); fault != nil {
		return fault
	}
	if err := links.ConfirmLeaders(ctx); err != nil {
		return err
	}
	return f.refresh(ctx)
}

func (f *changeFeed) collectUsers(into *backup.Changes) {
	users := f.svc.opt.Broker.Users().Current()
	if !slices.Contains(f.parts, backup.PartUsers) || f.hasUsers && users.HasUsersOf(f.users) {
		return
	}
	f.users = users
	f.hasUsers = true
	into.Users = []json.RawMessage{}
	for _, u := range users.Holders() {
		if u.Name != access.Local {
			text, _ := json.Marshal(u) // texts and numbers: this cannot fail
			into.Users = append(into.Users, text)
		}
	}
}

func (s *Service) describeForStandby() backup.Cluster {
	b := s.opt.Broker
	links := b.Links().Current()
	return backup.Cluster{
		ID: s.ClusterID(), Generation: links.Generation, Brokers: s.Addresses(true), Links: links.Links,
		IsUndecided: s.undecidedMirror(links.Links) != "", HasTopics: b.Topics().HasAny(),
		HasUsers: !b.Users().Current().IsEmpty(), NowMilli: time.Now().UnixMilli(),
		TracksTopics: true,
	}
}

// undecidedMirror returns a configured mirror of a whole cluster that has no role yet, or "".
func (s *Service) undecidedMirror(links switchover.Links) string {
	for _, m := range s.configuredMirrors() {
		if m.CopiesCluster() && links[m.Name].Role == "" {
			return m.Name
		}
	}
	return ""
}

func (s *Service) configuredMirrors() []bridge.Mirror {
	if s.opt.MirrorOptions == nil {
		return nil
	}
	return s.opt.MirrorOptions()
}

// deletion answers BACKUP DELETED.
func (a backupAdmin) deletion(ctx context.Context, r request.BackupDeleted) (backup.Deletion, *errcode.Error) {
	ctx, cancel := context.WithTimeout(ctx, mirrorStepTimeout)
	defer cancel()
	store, err := a.broker.Metadata(ctx)
	if err != nil {
		return backup.Deletion{}, metadataError(err)
	}
	d, err := catalog.ReadDeletion(ctx, store, r.Kind, r.Name, r.ID)
	return d, metadataError(err)
}
