package standby

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/restorelog"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

// viewedLog returns the topic t with one log.
func viewedLog(l backup.ChangedLog) *viewedTopic {
	t := &viewedTopic{logs: map[partition.ID]*backup.ChangedLog{0: &l}}
	t.Topic = backup.Topic{Name: "t", ID: "id", Plan: partition.Plan{Partitions: 1}}
	return t
}

func logOf(start, end record.Offset, removed ...record.Offset) backup.ChangedLog {
	l := backup.ChangedLog{Log: backup.Log{Start: start, End: end}, Stable: end}
	for _, off := range removed {
		l.Removed = append(l.Removed, backup.Ranges{{From: off, To: off + 1}}...)
	}
	return l
}

// newTestStandby returns the source of a standby, and the only log of its copy, which ends at end.
func newTestStandby(found backup.ChangedLog, end record.Offset) (*standby, *mirror.CopiedLog, *mirrortest.Server) {
	server := &mirrortest.Server{Tail: mirroring.Tail{End: end, Last: end - 1}}
	copied := &mirror.Topic{Target: mirror.NewTarget(nats.Session{}, 0), IsSelected: true, Checked: time.Now()}
	copied.Target.Fake = server.Send
	copied.Local = mirroring.Copy{Name: "t", ID: "copy", Partitions: 1, WriteBytes: 1 << 20, WriteOffsets: 1 << 20}
	copied.Local.State = mirroring.State{Mirror: "m", Source: "source"}
	l := &mirror.CopiedLog{Topic: copied, End: end, IsVerified: true}
	copied.Logs = []*mirror.CopiedLog{l}
	s := newStandby(&bridge.Mirror{Name: "m", Trunkline: "source:1"}, nil, nil)
	s.target = l.Topic.Target
	s.link.Role = switchover.Standby
	s.own.Cluster.ID = "own"
	s.source.Cluster.ID = "source"
	s.source.topics = map[string]*viewedTopic{"id": viewedLog(found)}
	l.Topic.Source = s.describeTopic(s.source.topics["id"])
	return s, l, server
}

func TestViewAddsUpChanges(t *testing.T) {
	topic := []backup.ChangedTopic{{Topic: backup.Topic{Name: "t", ID: "id"}}}
	group := []backup.ChangedGroup{{Group: backup.Group{Name: "g"}}}
	first := backup.Changes{IsFull: true, Topics: topic, Groups: group, Logs: []backup.ChangedLog{{TopicID: "id", Stable: 5}}}
	first.Users = []json.RawMessage{[]byte(`{"name":"u"}`)}
	type row struct {
		next backup.Changes
		want string
	}
	mirrortest.RunRows(t, map[string]row{
		"nothing":           {backup.Changes{}, "1 groups, 1 users, log 5 "},
		"a changed topic":   {backup.Changes{Topics: topic}, "1 groups, 1 users, log 5 "},
		"an offline log":    {backup.Changes{Logs: []backup.ChangedLog{{TopicID: "id", Error: "offline"}}}, "1 groups, 1 users, log 5 offline"},
		"deletions":         {backup.Changes{GoneTopics: []string{"id"}, GoneGroups: []string{"g"}, Users: []json.RawMessage{}}, "0 groups, 0 users"},
		"a recreated group": {backup.Changes{GoneGroups: []string{"g"}, Groups: group}, "1 groups, 1 users, log 5 "},
		"a full result":     {backup.Changes{IsFull: true}, "0 groups, 0 users"},
		"a newer user":      {backup.Changes{Users: []json.RawMessage{[]byte(`{"name":"u","expires":1}`)}}, "an error"},
	}, func(t *testing.T, r row) {
		var v view
		mirrortest.Expect(t, "the first result", v.apply(first), nil)
		err := v.apply(r.next)
		got := fmt.Sprintf("%d groups, %d users", len(v.groups), len(v.users.Users()))
		if found := v.topics["id"]; found != nil {
			got += fmt.Sprintf(", log %d %s", found.log(0).Stable, found.log(0).Error)
		}
		if err != nil {
			got = "an error"
		}
		mirrortest.Expect(t, "the view", got, r.want)
	})
}

func TestFormerPrimaryKeepsOnlyLogsThatContinue(t *testing.T) {
	cut := func(l backup.ChangedLog, epoch record.Epoch, end record.Offset) backup.ChangedLog {
		l.Truncations = answer.Truncations{{Epoch: epoch, End: end}}
		return l
	}
	type row struct {
		own, source backup.ChangedLog
		isUnrelated bool
		want        string // the offsets that only the former primary may have, and whether there is a further cause
	}
	mirrortest.RunRows(t, map[string]row{
		"equal":                           {logOf(0, 10), logOf(0, 10), false, ""},
		"the new primary has grown":       {logOf(2, 10, 5), logOf(4, 20, 5, 7), false, ""},
		"a truncation before":             {cut(logOf(0, 10), 3, 4), cut(logOf(0, 10), 7, 4), false, ""},
		"a truncation at the handover":    {logOf(0, 10), cut(logOf(0, 20), 8, 10), false, ""},
		"both have grown to equal ends":   {logOf(0, 12), logOf(0, 12), false, "10-12 false"},
		"the former primary has regrown":  {cut(logOf(0, 10), 4, 6), logOf(0, 10), false, "6-10 true"},
		"the new primary has regrown":     {logOf(0, 10), cut(logOf(0, 10), 8, 6), false, "6-10 true"},
		"the former primary is shorter":   {logOf(0, 8), logOf(0, 10), false, "8-8 true"},
		"a trim":                          {logOf(3, 10), logOf(0, 10), false, "10-10 true"},
		"a removal":                       {logOf(0, 10, 5), logOf(0, 10), false, "10-10 true"},
		"removals that a trim covers":     {logOf(0, 10, 5), logOf(6, 10), false, ""},
		"further records were trimmed":    {logOf(12, 12), logOf(12, 20), false, "12-12 true"},
		"another topic, which is trimmed": {logOf(10, 10), logOf(0, 10), true, "10-10 true"},
		"another topic":                   {logOf(0, 10), logOf(0, 10), true, "0-10 true"},
		"another topic, which is empty":   {logOf(0, 0), logOf(0, 10), true, ""},
	}, func(t *testing.T, r row) {
		c := &comparison{own: viewedLog(r.own), source: viewedLog(r.source)}
		c.source.Copy.Handover = &backup.Handover{Source: "own", Ends: []record.Offset{10}, Epochs: []int32{7}, SourceEpochs: []int32{3}}
		if r.isUnrelated {
			c.source.Copy.Handover.Source = "other"
		}
		c.handover = chooseHandover(c, "own", "source")
		c.differences = []answer.PartitionDifference{c.compareLog(0)}
		got := ""
		for _, d := range c.found() {
			got = fmt.Sprintf("%d-%d %t", d.From, d.To, d.Cause != "")
		}
		mirrortest.Expect(t, "the difference", got, r.want)
	})
}

func TestPartitionThatBothClustersHaveAddedDiffersEvenIfItIsTrimmed(t *testing.T) {
	c := &comparison{own: viewedLog(logOf(5, 5)), source: viewedLog(logOf(0, 9)), handover: backup.Handover{Ends: []record.Offset{}}}
	mirrortest.Expect(t, "the cause", c.compareLog(0).Cause, "the former primary has got further records, and has deleted them")
}

func TestOffsetsInAnAttachedTopicFollowOrAreReported(t *testing.T) {
	type row struct {
		localTier string // empty: the topic is not attached here
		want      string
	}
	mirrortest.RunRows(t, map[string]row{
		"the same history": {"h", "[{local 7}] false"},
		"another history":  {"other", "[{local 2}] true"},
		"not attached":     {"", "[] true"},
	}, func(t *testing.T, r row) {
		s, l, _ := newTestStandby(logOf(0, 0), 0)
		attached := func(tier string) *viewedTopic {
			return &viewedTopic{ChangedTopic: backup.ChangedTopic{Topic: backup.Topic{Name: "old", TierID: tier, Attached: true}}}
		}
		s.source.topics["theirs"] = attached("h")
		if r.localTier != "" {
			s.own.topics = map[string]*viewedTopic{"local": attached(r.localTier)}
		}
		at := func(id string, next record.Offset) []backup.Position {
			return []backup.Position{{Place: backup.Place{Topic: "old", TopicID: id}, Next: next}}
		}
		var g followedGroup
		got := []any{}
		for _, p := range s.convertPositions(&g, at("theirs", 7), at("local", 2), map[string]*mirror.Topic{"t": l.Topic}) {
			got = append(got, fmt.Sprintf("{%s %d}", p.TopicID, p.Next))
		}
		mirrortest.Expect(t, "the positions and the warning", fmt.Sprint(got, g.warning != ""), r.want)
	})
}

func TestLaterHandoverCountsWhicheverClusterHasIt(t *testing.T) {
	c := &comparison{own: viewedLog(logOf(0, 20)), source: viewedLog(logOf(0, 20))}
	c.source.Copy.Handover = &backup.Handover{Source: "own", Ends: []record.Offset{10}, Epochs: []int32{1}, SourceEpochs: []int32{2}}
	c.own.Copy.Handover = &backup.Handover{Source: "source", Ends: []record.Offset{20}, Epochs: []int32{3}, SourceEpochs: []int32{4}}
	h := chooseHandover(c, "own", "source")
	mirrortest.Expect(t, "the ends and the epochs", []any{h.Ends, h.Epochs, h.SourceEpochs}, "[[20] [4] [3]]")
}

func TestRemovalsWaitForTheRecordsThatHaveCausedThem(t *testing.T) {
	s, l, server := newTestStandby(logOf(1, 10, 3), 5)
	follow := func(found backup.ChangedLog, end record.Offset, want string) {
		t.Helper()
		s.source.topics["id"].logs[0] = &found
		l.End = end
		mirrortest.Expect(t, "the error", s.followRemovals(t.Context(), l), nil)
		mirrortest.Expect(t, "the last removal", fmt.Sprint(server.Start, server.Removed), want)
	}
	follow(logOf(1, 10, 3), 5, "0 []")
	follow(logOf(2, 20, 3, 8), 10, "1 [{3 4}]")
	follow(logOf(2, 30, 3, 8, 15), 19, "1 [{3 4}]")
	follow(logOf(2, 30, 3, 8, 15), 30, "2 [{8 9} {15 16}]")
}

func TestRemovedAndAbortedRecordsBecomeGaps(t *testing.T) {
	batch := func(base record.Offset, records int) record.Batch {
		var b record.Builder
		b.Reset(nil)
		for range records {
			b.Append(&record.Record{Value: []byte("x")})
		}
		return b.Finish(base, 0)
	}
	type row struct {
		found   backup.ChangedLog
		end     record.Offset // of the copy
		batches []record.Batch
		want    string
	}
	mirrortest.RunRows(t, map[string]row{
		"plain":                 {logOf(0, 4), 0, []record.Batch{batch(0, 2), batch(2, 2)}, "data 0-2, data 2-4"},
		"removed":               {logOf(0, 4, 0, 2), 0, []record.Batch{batch(0, 1), batch(1, 3)}, "gap 0-1, data 1-4"},
		"aborted":               {logOf(0, 4), 0, []record.Batch{record.Emptied(0, 3, 0), batch(3, 1)}, "gap 0-3, data 3-4"},
		"a gap at the end":      {logOf(0, 4), 2, nil, "gap 2-4"},
		"a partly copied batch": {logOf(0, 3), 2, []record.Batch{batch(0, 3)}, "data 2-3"},
	}, func(t *testing.T, r row) {
		s, l, server := newTestStandby(r.found, r.end)
		err := s.target.Write(t.Context(), l, func(w *restorelog.Writer) error { return s.addBatches(t.Context(), l, w, r.batches, r.found.End) })
		mirrortest.Expect(t, "the error", err, nil)
		mirrortest.Expect(t, "the batches", server.Batches(), r.want)
	})
}

func TestGroupIsCutAtTheEndOfItsCopy(t *testing.T) {
	type row struct {
		change func(*mirror.CopiedLog)
		want   string
	}
	mirrortest.RunRows(t, map[string]row{
		"complete":   {func(l *mirror.CopiedLog) { l.End = 10 }, "[copy 4 [[6 9]]] false"},
		"lagging":    {func(l *mirror.CopiedLog) { l.End = 7 }, "[copy 4 [[6 7]]] true"},
		"far behind": {func(l *mirror.CopiedLog) { l.End = 2 }, "[copy 2 []] true"},
		"offline":    {func(l *mirror.CopiedLog) { l.IsVerified = false }, "[copy 1 []] true"},
		"stopped":    {func(l *mirror.CopiedLog) { l.Topic.Err = errRestored }, "[copy 1 []] false"},
	}, func(t *testing.T, r row) {
		s, l, _ := newTestStandby(logOf(0, 10), 10)
		r.change(l)
		group := func(p backup.Position) *backup.ChangedGroup {
			return &backup.ChangedGroup{ID: "g", Group: backup.Group{Name: "g", Owner: "bob", State: backup.State{Positions: []backup.Position{p}}}}
		}
		s.own.groups = map[string]*backup.ChangedGroup{"g": group(backup.Position{Place: l.Place(), Next: 1})}
		from := group(backup.Position{Place: backup.Place{Topic: "t", TopicID: "id"}, Next: 4, Done: [][2]record.Offset{{6, 9}}})
		g := s.convertGroup(from, map[string]*mirror.Topic{"t": l.Topic})
		p := g.State.Positions[0]
		mirrortest.Expect(t, "the position", fmt.Sprint([]any{p.TopicID, p.Next, p.Done}, " ", g.isIncomplete), r.want)
		mirrortest.Expect(t, "the owner", g.Owner, "bob#source")
		mirrortest.Expect(t, "the source's state", from.State.Positions[0].Done, "[[6 9]]")
	})
}

func TestUsersFollowInASafeOrder(t *testing.T) {
	denial := &access.User{Name: access.Everybody, Rules: []access.Rule{{Deny: true}}}
	type row struct {
		source, own []*access.User
		deleted     string // a copied user whose deletion the source has recorded
		refused     string
		want        string
	}
	mirrortest.RunRows(t, map[string]row{
		"rules for all, and then administrators": {source: []*access.User{{Name: "a"}, {Name: "root", Admin: true}, denial}, want: "[* root a] 0"},
		"no user without the rules for all":      {source: []*access.User{{Name: "a"}, denial}, refused: "*", want: "[*] 0"},
		"a local user of that name":              {source: []*access.User{{Name: "a"}}, own: []*access.User{{Name: "a"}}, want: "[] 1"},
		"an unchanged copy": {
			source: []*access.User{{Name: "a"}}, own: []*access.User{{Name: "a", ID: "a#source", Mirror: "m"}}, want: "[] 0",
		},
		"a user that has come from here": {source: []*access.User{{Name: "a", ID: "a#own"}}, own: []*access.User{{Name: "a"}}, want: "[a] 0"},
		"a reused name": {
			source: []*access.User{{Name: "a", ID: "a#2"}}, own: []*access.User{{Name: "a", ID: "a#1", Mirror: "m"}}, deleted: "a", want: "[a] 0",
		},
		"a deletion after the new administrator": {
			source: []*access.User{{Name: "z", Admin: true}}, own: []*access.User{{Name: "a", ID: "a#1", Mirror: "m"}}, deleted: "a", want: "[z a] 0",
		},
		"no deletion without a record": {source: []*access.User{{Name: "z"}}, own: []*access.User{{Name: "a", ID: "a#1", Mirror: "m"}}, want: "[z] 0"},
	}, func(t *testing.T, r row) {
		s, _, _ := newTestStandby(logOf(0, 0), 0)
		s.source.users = access.NewSet(r.source...)
		s.own.users = access.NewSet(r.own...)
		changed := []string{}
		s.target.Fake = func(_ string, body []byte) ([]byte, error) {
			var change struct{ Name string }
			err := json.Unmarshal(body, &change)
			if changed = append(changed, change.Name); change.Name == r.refused {
				return nil, mirrortest.ErrInjected
			}
			return nil, err
		}
		missing := s.vanishedUsers()
		for _, v := range missing {
			v.isDeleted = v.name == r.deleted
		}
		s.followUsers(t.Context(), missing)
		mirrortest.Expect(t, "the changes and the warnings", fmt.Sprint(changed, len(s.state.warnings)), r.want)
	})
}

func TestStandbyStopsForAnotherOrARecoveredSource(t *testing.T) {
	standby := switchover.State{Role: switchover.Standby}
	type row struct {
		link      switchover.Link
		isStopped bool
	}
	mirrortest.RunRows(t, map[string]row{
		"the same":        {switchover.Link{State: standby, Peer: "source"}, false},
		"resumed":         {switchover.Link{State: standby}, false},
		"another cluster": {switchover.Link{State: standby, Peer: "other"}, true},
		"recovered":       {switchover.Link{State: standby, Peer: "source", Generation: -1}, true},
		"stored evidence": {switchover.Link{State: standby, Peer: "source", Stopped: "lost"}, true},
		"a new standby":   {switchover.Link{State: switchover.State{Role: switchover.Primary}, Peer: "other"}, false},
	}, func(t *testing.T, r row) {
		s, _, _ := newTestStandby(logOf(0, 0), 0)
		s.link = r.link
		mirrortest.Expect(t, "stopped", s.whyStopped() != "", r.isStopped)
	})
}

func TestSwitchoverWaitsForACopyThatIsFarBehind(t *testing.T) {
	type row struct {
		end   record.Offset
		age   time.Duration
		isFar bool
	}
	mirrortest.RunRows(t, map[string]row{
		"complete":    {100, time.Hour, false},
		"a short lag": {99, time.Second, false},
		"old records": {99, time.Minute, true},
		"many bytes":  {10, time.Second, true},
	}, func(t *testing.T, r row) {
		found := logOf(0, 100)
		found.Bytes = 100 << 20
		s, l, _ := newTestStandby(found, r.end)
		l.Tombstones.Synced = l.Topic.Checked.Add(-r.age)
		mirrortest.Expect(t, "far behind", s.isFarBehind([]*mirror.Topic{l.Topic}), r.isFar)
	})
}

func TestCheckThatSkipsTheGroupsKeepsTheTimeOfTheirCopy(t *testing.T) {
	s, _, _ := newTestStandby(logOf(0, 0), 0)
	earlier := time.Now().Add(-time.Minute)
	s.followState(t.Context(), nil, earlier)
	s.state.dueAt = time.Now().Add(time.Hour)
	begin := time.Now()
	s.followState(t.Context(), nil, begin)
	if got := s.checkedAt(begin); !got.Equal(earlier) {
		t.Errorf("a check without the groups counts from %v, want %v", got, earlier)
	}
	s.state.dueAt = time.Time{}
	s.followState(t.Context(), nil, begin)
	if got := s.checkedAt(begin); !got.Equal(begin) {
		t.Errorf("a whole check counts from %v, want %v", got, begin)
	}
}

func TestTroubledBrokerIsTriedLast(t *testing.T) {
	mirrortest.Expect(t, "the addresses", orderAddresses([]string{"a"}, []string{"b", "a", "c"}, ""), "[a b c]")
	mirrortest.Expect(t, "the addresses", orderAddresses([]string{"a"}, []string{"b", "a", "c"}, "a"), "[b c a]")
}

func TestGroupIsSentAgainIfItsCopyHasChanged(t *testing.T) {
	s, l, _ := newTestStandby(logOf(0, 10), 10)
	sends := 0
	s.target.Fake = func(string, []byte) ([]byte, error) {
		sends++
		return nil, nil
	}
	at := func(next record.Offset) *backup.ChangedGroup {
		return &backup.ChangedGroup{ID: "g", Group: backup.Group{Name: "g", State: backup.State{Positions: []backup.Position{{Place: l.Place(), Next: next}}}}}
	}
	g := &followedGroup{Replacement: mirroring.Replacement{ChangedGroup: *at(9)}}
	for i, step := range []struct {
		local record.Offset
		sends int
	}{{2, 1}, {9, 1}, {2, 2}, {8, 3}, {8, 3}, {2, 4}} { // 8 stands for a state that is stored in another form
		s.own.groups = map[string]*backup.ChangedGroup{"g": at(step.local)}
		mirrortest.Expect(t, "error", s.sendGroup(t.Context(), g, map[string]*mirror.Topic{"t": l.Topic}), nil)
		mirrortest.Expect(t, fmt.Sprint("sends after step ", i), sends, step.sends)
	}
}

func TestFormerPrimaryKeepsSettingsThatWereNeverCopied(t *testing.T) {
	with := func(retention string, messagesMax int) *viewedTopic {
		topic := viewedLog(logOf(0, 10))
		topic.Settings = map[string]string{"retention.time": retention}
		topic.Stream = fmt.Appendf(nil, `{"config":{"max_msgs":%d}}`, messagesMax)
		return topic
	}
	type row struct {
		own, source *viewedTopic
		want        string
	}
	mirrortest.RunRows(t, map[string]row{
		"no change":                {with("1h", 1), with("1h", 1), ""},
		"the new primary's change": {with("1h", 1), with("2h", 2), ""},
		"the same change":          {with("2h", 1), with("2h", 1), ""},
		"a setting":                {with("2h", 1), with("1h", 1), "retention.time=2h"},
		"an option of the stream":  {with("1h", 2), with("1h", 3), "max_msgs=2"},
	}, func(t *testing.T, r row) {
		c := &comparison{own: r.own, source: r.source, differences: make([]answer.PartitionDifference, 1)}
		c.handover.Settings = settingsDigest(with("1h", 1).copiedSettings())
		c.compareSettings()
		_, got, _ := strings.Cut(c.differences[0].Cause, "only it has ")
		mirrortest.Expect(t, "the difference", got, r.want)
	})
}
