package backupcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/restorelog"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// restoring is one call of trunkline restore.
type restoring struct {
	task
	patterns, settings []string
	number             int
	noUsers            bool
	isOpen             bool // see backup.RestoreCheck

	client  *trunkline.Client
	dir     *directory
	targets []*target
	byID    map[string]*target // by the id in the backup
	byName  map[string]*target
}

// target is a topic of the backup with its state at the server.
type target struct {
	backup.RestoreTopic
	files   [][]file
	removed []backup.Ranges        // by partition
	state   backup.RestoreProgress // after BEGIN
}

// run restores the records, then the groups, and only then has the topics served: a stream without its consumers would
// delete messages. Users come last, because the first one ends a session without a login. So a server without users gets
// them and serves the topics in one step.
func (r *restoring) run(ctx context.Context, c *trunkline.Client) (err error) {
	r.client = c
	if r.dir, err = openForRestore(r.summary.Directory, r.note); err != nil {
		return err
	}
	defer r.dir.close()
	from, err := r.choose()
	if err != nil {
		return err
	}
	if err := r.check(ctx, from); err != nil {
		return err
	}
	if err := r.restoreTopics(ctx, from); err != nil {
		r.note("The restore is incomplete. The same command continues it. " +
			"trunkline doctor names the unfinished topics. To abandon the restore, delete them with trunkline topic rm.")
		return err
	}
	return r.restoreUsers(ctx, from.Users)
}

// check finds what would stop the restore, before anything is changed.
func (r *restoring) check(ctx context.Context, from *run) error {
	plan := backup.RestorePlan{Users: from.Users, Level: backup.LevelMin, Protects: true}
	part := r.partOfLevel11(from)
	if part != "" {
		plan.Level = backup.Level11
	}
	for _, t := range r.targets {
		plan.Topics = append(plan.Topics, t.RestoreTopic)
		plan.Warn = plan.Warn || t.TierID != "" || t.Settings["tier"] == "on"
	}
	var result backup.RestoreCheck
	if err := r.step(ctx, r.client, "CHECK", plan, &result); err != nil && !errors.Is(err, errNoData) {
		return err
	}
	if result.Level < backup.LevelMin {
		return fmt.Errorf("the server at %s is too old for this program; upgrade it, or use the program trunkline of its version", r.client.Address())
	}
	if result.Level < plan.Level {
		return fmt.Errorf("the server at %s is too old for %s of this backup; upgrade it, or restore only a part with --topic", r.client.Address(), part)
	}
	r.isOpen = result.IsOpen
	for _, text := range result.Warnings {
		r.shell.Note("%s", text)
	}
	return nil
}

// partOfLevel11 names a selected part of a run that the previous release cannot restore, or returns "".
func (r *restoring) partOfLevel11(from *run) string {
	for _, t := range r.targets {
		if t.NeedsLevel11() {
			return "topic " + t.Name
		}
	}
	isSelected := func(p backup.Position) bool { return r.byID[p.TopicID] != nil }
	for _, g := range from.Groups {
		if g.NeedsLevel11() && (len(r.patterns) == 0 || r.isScopedToTarget(g.Name) || slices.ContainsFunc(g.State.Positions, isSelected)) {
			return "group " + g.Name
		}
	}
	return ""
}

// isScopedToTarget reports whether the name of a group selects a topic that is being restored.
func (r *restoring) isScopedToTarget(group string) bool {
	pattern, _, scoped := strings.Cut(group, ":")
	if !address.HasWildcard(pattern) {
		t := r.byName[pattern]
		return scoped && t != nil && !t.state.Served
	}
	return scoped && slices.ContainsFunc(r.targets, func(t *target) bool { return !t.state.Served && address.Match(pattern, t.Name) })
}

// choose reads the run, and selects its topics.
func (r *restoring) choose() (*run, error) {
	if r.number == 0 {
		r.number = r.dir.Newest
	}
	if r.number < r.dir.Oldest || r.number > r.dir.Newest {
		return nil, shell.Usage("%s has the runs %d to %d, not %d", r.dir.path, r.dir.Oldest, r.dir.Newest, r.number)
	}
	from, err := r.dir.readRun(r.number)
	if err != nil {
		return nil, fmt.Errorf("%w; --run chooses another one of the runs %d to %d", err, r.dir.Oldest, r.dir.Newest)
	}
	r.summary.Run, r.summary.Began, r.byID = from.Number, from.Began, make(map[string]*target)
	r.byName = make(map[string]*target)
	for _, pattern := range r.patterns {
		if !from.has(pattern) {
			return nil, errcode.New(errcode.UnknownTopic, fmt.Sprintf("run %d of %s has no topic %s", r.number, r.dir.path, pattern), r.findTopic(pattern))
		}
	}
	for _, t := range from.Topics {
		if len(r.patterns) > 0 && !slices.ContainsFunc(r.patterns, func(p string) bool { return address.Match(p, t.Name) }) {
			continue
		}
		for _, f := range slices.Concat(t.Files...) {
			if err := f.checkSize(r.dir.topicPath(t.ID)); err != nil {
				return nil, unusable(t.Name, err)
			}
		}
		if !t.CopiedAt.IsZero() {
			r.shell.Note("Topic %s lacks the records after %s, because later backups could not read it.", t.Name, t.CopiedAt.Format(time.RFC3339))
		}
		one := &target{
			RestoreTopic: backup.RestoreTopic{Topic: t.Topic, Origin: t.ID + "@" + cmp.Or(t.CopiedAt, from.Began).Format(time.RFC3339Nano)},
			files:        t.Files,
		}
		one.Settings, one.Logs = maps.Clone(t.Settings), slices.Clone(t.Logs)
		one.Bridging.Clusters = append(slices.Clip(t.Bridging.Clusters), r.dir.Cluster)
		for i := range one.Logs { // the server does not need them
			one.removed, one.Logs[i].Removed = append(one.removed, one.Logs[i].Removed), nil
		}
		if slices.Contains(r.settings, "tier=off") { // only tiered topics may have these
			delete(one.Settings, "local.time")
			delete(one.Settings, "local.bytes")
		}
		for _, pair := range r.settings {
			key, value, _ := strings.Cut(pair, "=")
			one.Settings[key] = value
		}
		r.targets, r.byID[t.ID] = append(r.targets, one), one
		r.byName[t.Name] = one
	}
	if r.noUsers || len(r.patterns) > 0 {
		from.Users = nil
	}
	return from, nil
}

func (r *run) has(pattern string) bool {
	return slices.ContainsFunc(r.Topics, func(t topic) bool { return address.Match(pattern, t.Name) })
}

// findTopic returns the advice for a topic that the chosen run lacks.
func (r *restoring) findTopic(pattern string) string {
	for number := r.dir.Newest; number >= r.dir.Oldest; number-- {
		if other, err := r.dir.readRun(number); err == nil && other.has(pattern) {
			return fmt.Sprintf("--run %d, of %s, is the newest run with it", number, other.Began.Format(time.RFC3339))
		}
	}
	return "check the name, which is in no other run either; in a pattern, * and > stand for whole tokens"
}

// unusable returns the error for a file that is missing or damaged.
func unusable(topic string, err error) error {
	return fmt.Errorf("topic %s: %w; replace the file by an intact copy, or choose other topics with --topic or another run with --run", topic, err)
}

// step sends a request with JSON, and repeats it after transient errors.
func (r *restoring) step(ctx context.Context, c *trunkline.Client, word string, body, into any) error {
	text, err := json.Marshal(body)
	if err != nil {
		return err
	}
	return r.retry(ctx, func() (bool, error) { return false, r.send(ctx, c, word, text, into) })
}

// send sends a request once. What exceeds the server's largest payload precedes it in parts.
func (r *restoring) send(ctx context.Context, c *trunkline.Client, word string, body []byte, into any) error {
	return restorelog.Send(word, body, c.Info().MaxPayload, func(text string, payload []byte, isLast bool) error {
		if !isLast {
			return r.ask(ctx, c, text, payload, nil)
		}
		return r.ask(ctx, c, text, payload, into)
	})
}

func (r *restoring) restoreTopics(ctx context.Context, from *run) error {
	if err := r.forEach(ctx, len(r.targets), connectionsFor(len(r.targets)), r.beginTopic); err != nil {
		return err
	}
	maps.DeleteFunc(r.byID, func(_ string, t *target) bool { return t.state.ID == "" })
	if err := r.writeRecords(ctx); err != nil {
		return err
	}
	err := r.forEach(ctx, len(from.Groups), connectionsFor(len(from.Groups)), func(ctx context.Context, c *trunkline.Client, i int) error {
		if err := r.restoreGroup(ctx, c, from.Groups[i]); err != nil {
			return fmt.Errorf("restore group %s: %w", from.Groups[i].Name, err)
		}
		return nil
	})
	if err != nil || r.isOpen {
		return err
	}
	return r.forEach(ctx, len(r.targets), connectionsFor(len(r.targets)), r.endTopic)
}

// beginTopic creates the hidden topic for a target, and sets the target's state.
func (r *restoring) beginTopic(ctx context.Context, c *trunkline.Client, i int) error {
	t := r.targets[i]
	if err := r.step(ctx, c, "BEGIN", t.RestoreTopic, &t.state); err != nil {
		return fmt.Errorf("create topic %s: %w", t.Name, err)
	}
	t.Target = t.state.ID
	switch {
	case t.state.ID == "":
	case t.state.Served:
		r.note("topic %s was restored from this run before, and stays as it is", t.Name)
	case len(t.state.Ends) != len(t.Logs):
		return fmt.Errorf("the server reports %d partitions of topic %s, which has %d", len(t.state.Ends), t.Name, len(t.Logs))
	}
	r.noteAll(t.state.Notes)
	return nil
}

// endTopic has a target served, unless it is served already.
func (r *restoring) endTopic(ctx context.Context, c *trunkline.Client, i int) error {
	t := r.targets[i]
	if t.state.Served {
		return nil
	}
	var end backup.RestoreProgress
	if err := r.step(ctx, c, "END", t.RestoreTopic, &end); err != nil {
		return fmt.Errorf("complete topic %s: %w", t.Name, err)
	}
	r.noteAll(end.Notes)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.summary.Topics++
	return nil
}

func (r *restoring) noteAll(notes []string) {
	for _, text := range notes {
		r.note("%s", text)
	}
}

// translate gives a place the id that its topic has at the server. It returns nil if the topic is not selected.
func (r *restoring) translate(p *backup.Place) *target {
	t := r.byID[p.TopicID]
	if t != nil {
		p.TopicID = t.state.ID
	}
	return t
}

// restoreGroup restores a group with its positions in the topics that are not served yet.
func (r *restoring) restoreGroup(ctx context.Context, c *trunkline.Client, g backup.Group) error {
	all := g.State
	g.State.Positions, g.State.Redriven = nil, nil
	for _, p := range all.Positions {
		t := r.translate(&p.Place)
		if t == nil || t.state.Served {
			continue
		}
		if int(p.Partition) < len(t.state.Merged) {
			p.Cut(t.state.Merged[p.Partition])
		}
		copies := p.Copies
		p.Copies = nil
		for _, letters := range copies {
			if r.translate(&letters.Place) != nil {
				p.Copies = append(p.Copies, letters)
			} else {
				r.note("group %s does not get its redriven records, because their dead letters in topic %s are not restored", g.Name, letters.Topic)
			}
		}
		g.State.Positions = append(g.State.Positions, p)
	}
	for _, p := range all.Redriven {
		if r.translate(&p.Place) != nil {
			g.State.Redriven = append(g.State.Redriven, p)
		}
	}
	if len(g.State.Positions) == 0 && !r.isScopedToTarget(g.Name) && (len(all.Positions) > 0 || len(r.patterns) > 0) {
		return nil // it belongs to other topics, or was restored with them
	}
	var result backup.RestoreGroup
	if err := r.step(ctx, c, "GROUP", g, &result); err != nil {
		return err
	}
	switch {
	case result.Refused:
		return fmt.Errorf("group %s is not restored, because it exists with a different share setting; "+
			"delete it with trunkline group rm %s, and repeat the restore", g.Name, errcode.Quote(g.Name))
	case result.Differs:
		r.note("group %s exists and keeps its other settings; it received only the committed offsets in restored topics", g.Name)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.summary.Groups++
	return nil
}

func (r *restoring) restoreUsers(ctx context.Context, users []json.RawMessage) error {
	if len(users) == 0 {
		return nil
	}
	plan := backup.RestorePlan{Users: users}
	for _, t := range r.targets {
		if r.isOpen && !t.state.Served {
			plan.Topics = append(plan.Topics, t.RestoreTopic)
		}
	}
	var result backup.RestoreUsers
	if err := r.step(ctx, r.client, "USERS", plan, &result); err != nil {
		if r.isOpen || errors.Is(err, trunkline.ErrNotAuthenticated) || errors.Is(err, trunkline.ErrNotAllowed) {
			r.note("Run the command again. If the server has users, use the credentials of an administrator, such as one from the backup.")
		}
		if len(plan.Topics) > 0 {
			return fmt.Errorf("restore the users, and serve the topics: %w", err)
		}
		return fmt.Errorf("topics and groups are restored, but not all users: %w", err)
	}
	r.summary.Topics += len(plan.Topics)
	r.summary.Users = result.Added
	for _, text := range result.Warnings {
		r.note("%s", text)
	}
	for _, name := range result.Kept {
		if name == access.Everybody {
			r.note("the backup's rules for all users differ from those here, and are not restored; trunkline acl add '*' adds one")
			continue
		}
		r.note("user %s exists, and keeps the credentials and rules that it has here", name)
	}
	if result.First {
		r.note("The server has users now, so clients must log in.")
	}
	return nil
}
