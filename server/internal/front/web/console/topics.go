package console

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/internal/payload/natsbucket"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/topicsetting"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// The states of topics and partitions, from best to worst.
var partitionStates = []string{"online", "under-replicated", "offline"}

func partitionState(p answer.Partition) string {
	switch {
	case p.State == answer.StateDown:
		return "offline"
	case len(p.ISR) < len(p.Replicas):
		return "under-replicated"
	}
	return "online"
}

type topicRow struct {
	answer.Topic
	answer.TopicActivity
	Stream setting.Stream // only on the pages of one topic
}

// State returns the worst state of the partitions.
func (t topicRow) State() string {
	worst := 0
	for _, p := range t.Partitions {
		worst = max(worst, slices.Index(partitionStates, partitionState(p)))
	}
	return partitionStates[worst]
}

// Replicas returns the number of copies of the first partition.
func (t topicRow) Replicas() int {
	if len(t.Partitions) == 0 {
		return 0
	}
	return len(t.Partitions[0].Replicas)
}

// IsCleaned reports whether the cleaner works on the topic.
func (t topicRow) IsCleaned() bool { return len(t.Partitions) > 0 && t.Partitions[0].Cleaning != nil }

// IsTiered reports whether old records go to the bucket. A user may see only the setting, or only the partitions.
func (t topicRow) IsTiered() bool { return t.setting("tier") == "on" || t.Tier().Partitions > 0 }

// Tier returns the sums of the partitions whose leaders have described their tiers.
func (t topicRow) Tier() (sum service.TierSum) {
	sum.Add(&t.Topic)
	return sum
}

// Delays returns the positions from which records wait for an open transaction.
func (t topicRow) Delays() (all []words.Delay) {
	for _, p := range t.Partitions {
		if p.Extent != nil && p.State != answer.StateDown && p.Delayed > 0 {
			all = append(all, words.Delay{Topic: t.Name, Partition: partition.ID(p.Partition), From: p.HighWatermark})
		}
	}
	return all
}

// Stored returns the number of records, including the offsets that wait for an open transaction.
func (t topicRow) Stored() int64 {
	n := t.Records
	for _, p := range t.Partitions {
		if p.Extent != nil && p.State != answer.StateDown {
			n += p.Delayed
		}
	}
	return n
}

// Retention returns how long records are kept.
func (t topicRow) Retention() string {
	if kept := t.setting("retention.time"); kept != "-1" {
		return kept
	}
	return "forever"
}

func (t topicRow) setting(key string) string { return fmt.Sprint(cmp.Or(t.Settings[key], "")) }

// topicRows returns the names and numbers of all topics, without their descriptions. An error concerns only the numbers.
func (v *visit) topicRows() ([]topicRow, *errcode.Error) {
	activity, err := v.client.Monitor().Activity(v.r.Context())
	names := v.client.TopicNames()
	rows := make([]topicRow, len(names))
	for i, name := range names {
		rows[i].Name, rows[i].TopicActivity = name, activity.Topics[name]
	}
	return rows, err
}

func (v *visit) topics() *errcode.Error {
	all, err := v.topicRows()
	l := paginate(v.r.Form, all, func(t topicRow) string { return t.Name }, orders[topicRow]{
		"rate":    func(t topicRow) float64 { return t.Rate },
		"records": func(t topicRow) float64 { return float64(t.Records) },
		"size":    func(t topicRow) float64 { return float64(t.Bytes) },
	})
	var rows []topicRow
	for _, row := range l.Rows {
		found, err := ask(v, request.Metadata{Topics: []string{row.Name}})
		if err != nil {
			return err
		}
		if t, exists := found.Topics[0].(answer.Topic); exists {
			rows = append(rows, topicRow{Topic: t, TopicActivity: row.TopicActivity})
		}
	}
	return v.show(data{"List": l, "Rows": rows, "ActivityErr": err})
}

// namedGroupsMax is the number of groups that the head of a topic names.
const namedGroupsMax = 5

// ofTopic returns a page about the topic in the URL. It refuses a user without the needed permissions.
func ofTopic(page func(*visit, topicRow) *errcode.Error, needs ...service.Action) handler {
	return func(v *visit) *errcode.Error {
		info, err := ask(v, request.TopicInfo{Name: v.r.PathValue("name")})
		if err == nil {
			err = v.authorize(service.Topic(info.Name), needs)
		}
		if err != nil {
			return err
		}
		t, on, unread := topicRow{Topic: info}, service.Topic(info.Name), 0
		t.Stream = v.client.SettingsOf(t.Name).Stream
		for _, p := range t.Partitions {
			if p.Extent == nil || p.State == answer.StateDown {
				unread++
			} else {
				t.Records += int64(p.HighWatermark-p.Start) - p.Hidden
				t.Bytes += p.Bytes
			}
		}
		v.set(data{
			"Title": t.Name, "Topic": t, "Unread": unread,
			"MayProduce": offers{v.client}.write(t.Name), "MayAlter": v.client.May(service.Alter, on), "MayDelete": v.client.May(access.DeleteTopic, on),
		})
		v.warnOfDelays(t.Delays())
		if b, ok := natsbucket.Of(t.Name, t.setting("subjects")); ok {
			v.set(data{"Bucket": b})
		}
		groups, err := v.client.Monitor().GroupsOf(v.r.Context(), t.Name)
		shown := min(len(groups), namedGroupsMax)
		v.set(data{"Readers": groups[:shown], "MoreReaders": len(groups) - shown, "ReadersErr": err})
		return page(v, t)
	}
}

func (v *visit) partitions(t topicRow) *errcode.Error {
	return v.show(data{"List": paginate(v.r.Form, t.Partitions, nil, nil), "Charts": v.charts(service.Topic(t.Name), recordSeries, byteSeries)})
}

func (v *visit) topicGroups(t topicRow) *errcode.Error {
	all, err := ask(v, request.TopicGroups{Name: t.Name})
	return v.show(data{"List": paginate(v.r.Form, all.Groups, nil, nil), "More": all.More, "Err": err})
}

// field is a setting in a form. The form also sends the value that it has shown first. So it changes only what the user
// has edited, and keeps what another user has changed meanwhile.
type field struct {
	topicsetting.Setting
	Value, Was string
}

// fields returns the settings of a topic, with the values of the submitted form if there is one.
func (v *visit) fields(t topicRow) (all []field) {
	for _, s := range topicsetting.All() {
		if s.Key == "adopt" { // needs files on the server
			continue
		}
		s.Default = cmp.Or(v.client.TopicDefaults()[s.Key], s.Default)
		f := field{s, t.setting(s.Key), t.setting(s.Key)}
		if v.r.Form.Has("set." + s.Key) {
			f.Value, f.Was = strings.TrimSpace(v.r.Form.Get("set."+s.Key)), v.r.Form.Get("was."+s.Key)
		}
		f.Fixed = t.Name != "" && (s.Fixed || !v.client.May(service.Alter, service.Topic(t.Name)))
		if s.Key == topicsetting.PartitionerKeys {
			f.Range = "name=value, as in separator=/; an empty value removes the setting"
			f.Effect += describePartitionerSettings(t.Settings)
		}
		all = append(all, f)
	}
	return all
}

// describePartitionerSettings returns a sentence with the settings of the partitioner in a listing, or "".
func describePartitionerSettings(listing map[string]any) string {
	var all []string
	for _, key := range slices.Sorted(maps.Keys(listing)) {
		if name, ok := strings.CutPrefix(key, partitioning.Prefix); ok {
			all = append(all, name+"="+partitioning.Describe(listing[key]))
		}
	}
	if all == nil {
		return ""
	}
	return " This topic has " + strings.Join(all, " ") + "."
}

// word returns the field as key=value.
func (f *field) word() string {
	if f.Key == topicsetting.PartitionerKeys {
		return partitioning.Prefix + strings.TrimPrefix(f.Value, partitioning.Prefix)
	}
	return f.Key + "=" + f.Value
}

// edited returns the fields with new values, and these as key=value. An emptied field gets its default.
func edited(all []field) (changes []field, settings []string) {
	for _, f := range all {
		if f.Value != f.Was {
			f.Value = cmp.Or(f.Value, f.Default)
			changes, settings = append(changes, f), append(settings, f.word())
		}
	}
	return changes, settings
}

func (v *visit) settings(t topicRow) *errcode.Error { return v.show(data{"Fields": v.fields(t)}) }

func (v *visit) create() *errcode.Error {
	if err := v.authorizeSome(service.Create, ">"); err != nil {
		return err
	}
	all := v.fields(topicRow{})
	var common, rare []field
	for _, f := range all {
		if f.Key == "partitions" || f.Key == "replicas" || strings.HasPrefix(f.Key, "retention.") {
			common = append(common, f)
		} else {
			rare = append(rare, f)
		}
	}
	v.set(data{"Common": common, "Rare": rare})
	if !v.isPost() {
		return v.show(nil)
	}
	_, settings := edited(all)
	name := strings.TrimSpace(v.r.Form.Get("name"))
	r, err := request.ParseCreateTopic(name, settings)
	if err == nil {
		_, err = ask(v, r)
	}
	return v.finish(err, offers{v.client}.TopicPath(name)+"?done=create")
}

// review returns what the page for a change of settings shows. It adds the settings that change as a consequence.
func review(before setting.Topic, changes []field, now time.Time) data {
	next := before
	for _, f := range changes {
		_ = next.Set(f.Key, f.Value) // the confirmation reports a bad value
	}
	changed := func(prefix string) bool {
		return slices.ContainsFunc(changes, func(f field) bool { return strings.HasPrefix(f.Key, prefix) })
	}
	was := before.Show()
	will := next.Show()
	rows := slices.Clone(changes)
	for _, s := range topicsetting.All() {
		value, isShown := was[s.Key]
		if strings.HasPrefix(s.Key, "retention.") && isShown && value != will[s.Key] && !changed(s.Key) {
			rows = append(rows, field{s, fmt.Sprint(will[s.Key]), fmt.Sprint(value)})
		}
	}
	d := data{
		"Changes": rows, "Retains": service.KeepsLess(&next, &before), "Reorders": changed("partition"),
		"Untiers": before.Tier.IsOn && changed("tier"), "Compacts": next.CompactsMore(&before),
	}
	if service.IsLower(next.RetentionTime, before.RetentionTime) && !before.IsExact() {
		d["StaysUntil"] = now.Add(next.RetentionTime).Add(max(next.RetentionTime/4, time.Minute)).UTC()
	}
	d["KeepsSegments"] = before.Tier.IsOn && service.IsLower(next.RetentionBytes+1, before.RetentionBytes+1)
	return d
}

// alter shows the changes, and applies them when the user confirms.
func (v *visit) alter(t topicRow) *errcode.Error {
	changes, settings := edited(v.fields(t))
	v.set(review(v.client.SettingsOf(t.Name), changes, time.Now()))
	if !v.isPost() {
		return v.show(nil)
	}
	if form := v.r.PostForm; form.Has("id") && form.Get("id") != t.ID {
		return v.show(data{"Err": errcode.New(errcode.ExpectationFailed, "another topic has this name now",
			"nothing was changed; check the new topic before you confirm again")})
	}
	for _, key := range []string{"accept_reorder", "accept_delete"} {
		if v.r.PostForm.Has(key) {
			settings = append(settings, key+"=true")
		}
	}
	r, err := request.ParseAlterTopic(t.Name, settings)
	if err == nil {
		r.ID = t.ID
		_, err = ask(v, r)
	}
	return v.finish(err, topicPath(t.Name)+"/settings?done=alter")
}

func (v *visit) delete(t topicRow) *errcode.Error {
	v.set(data{"WaitingLetters": v.lettersIn(t.Name)})
	if !v.isPost() {
		return v.show(nil)
	}
	err := v.checkConfirmed("topic", t.Name, t.ID)
	if err == nil {
		_, err = ask(v, request.DeleteTopic{Name: t.Name, ID: t.ID})
	}
	return v.finish(err, "/topics?done=delete")
}
