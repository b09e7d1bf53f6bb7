package recordcmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// laterPrefix precedes a target in the pattern for its schedules. The wildcard stands for an id. So the patterns of
// different streams never overlap, and rules can allow the schedules of one target.
const laterPrefix = "later.*."

// laterFlags are the flags with which pub makes a schedule.
type laterFlags struct {
	after, at, subject string

	// parse sets these.
	isSet  bool
	target string
	delay  time.Duration
	time   time.Time // zero: after the delay
}

func (f *laterFlags) declare(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.after, "after", "", "store the message after a `DURATION`, such as 10m or 2d")
	cmd.Flags().StringVar(&f.at, "at", "", "store the message at a `TIME`: 2030-01-31T09:00+01:00, or in UTC '2030-01-31 08:00'")
	cmd.Flags().StringVar(&f.subject, "schedule", "", "with --after or --at: the `SUBJECT` of the schedule, which replaces all messages there")
}

func (f *laterFlags) parse(cmd *cobra.Command, to *address.Address) (err error) {
	changed := cmd.Flags().Changed
	f.isSet = changed("after") || changed("at")
	f.target = string(to.Topic)
	switch {
	case !f.isSet && changed("schedule"):
		return errors.New("--schedule needs --after or --at")
	case !f.isSet:
		return nil
	case changed("after") && changed("at"):
		return errors.New("--after and --at both set the time; leave one of them out")
	case slices.ContainsFunc([]string{"lines", "records", "acks"}, changed):
		return errors.New("--after and --at cannot be combined with --lines, --records and --acks")
	case changed("schedule") && changed("count"):
		return errors.New("a subject has one schedule; leave --schedule or --count out")
	case to.HasKey || to.Partition != partition.None:
		return errors.New("--after and --at need a subject without a partition; give a key with --key")
	case changed("at"):
		f.time, err = parseTime(f.at)
		return err
	}
	f.delay, err = address.ParseDuration(f.after)
	if err != nil || f.delay < 0 {
		return fmt.Errorf("--after %q is not a duration; write 90s, 1h30m or 2d", f.after)
	}
	return nil
}

func parseTime(text string) (time.Time, error) {
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly} {
		if t, err := time.Parse(layout, strings.Replace(text, " ", "T", 1)); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("--at %q is not a time; write 2030-01-31T09:00+01:00, or in UTC '2030-01-31 08:00'", text)
}

func subjectsOf(t *trunkline.Topic) []string {
	text, _ := t.Settings["subjects"].(string)
	if t.IsKept { // it has given them up
		text = ""
	}
	return strings.Split(text, ",")
}

// schedulePattern returns the subject for the schedules of a target, with wildcards in place of an id. For a stream that
// another program has created, it prefers subjects that are named for schedules to those of the target.
func schedulePattern(topics []trunkline.Topic, target string) string {
	usual := laterPrefix + target
	for i := range topics {
		subjects := subjectsOf(&topics[i])
		if !address.RecordsSome(subjects, target) || address.RecordsSome(subjects, withID(usual, "id")) {
			continue
		}
		own := ""
		for _, pattern := range subjects {
			switch {
			case !address.HasWildcard(pattern):
			case strings.Contains(strings.ToLower(pattern), "schedul"):
				return pattern
			case address.Records(pattern, target):
				own = pattern
			}
		}
		return cmp.Or(own, usual)
	}
	return usual
}

func withID(pattern, id string) string {
	tokens := strings.Split(pattern, ".")
	for i, token := range tokens {
		if token == "*" || token == ">" {
			tokens[i] = id
		}
	}
	return strings.Join(tokens, ".")
}

// scheduleID is random unless the message has an id. Then a repetition names the schedule of the first attempt.
func scheduleID(m *trunkline.Message) string {
	seed := []byte(rand.Text())
	for _, h := range slices.Backward(m.Headers) {
		if h.Name == jetstream.IDHeader && len(h.Value) > 0 {
			seed = h.Value
		}
	}
	return fmt.Sprintf("%.8x", sha256.Sum256(seed))
}

// publishLater publishes a schedule for each message, one after the other.
func (cs *commands) publishLater(ctx context.Context, c *trunkline.Client, next func() (*trunkline.Message, error), f *pubFlags) error {
	topics, err := c.Topics(ctx)
	if err != nil {
		return err
	}
	pattern := cmp.Or(f.later.subject, schedulePattern(topics, f.later.target))
	targets := map[string]string{pattern: f.later.target}
	name, config := streamOf(ctx, c, topics, f.later.target)
	if retention, _ := config["retention"].(string); retention != "limits" && config["allow_msg_schedules"] == true {
		readers, err := findScheduleReaders(ctx, c, name, targets)
		if err := cmp.Or(err, readers.check(name, retention, pattern)); err != nil {
			return err
		}
	}
	for range f.count {
		m, err := next()
		if err == nil {
			err = cs.publishSchedule(ctx, c, pattern, *m, &f.later)
		}
		if err != nil {
			return err
		}
	}
	if address.Match(pattern, f.later.target) {
		cs.shell.Note("readers of %s also get the schedule itself, now; trunkline schedule enable adds separate subjects for schedules", pattern)
	}
	if config["retention"] == "limits" {
		cs.noteEarlyConsumers(ctx, c, name, targets)
	}
	return nil
}

func (cs *commands) publishSchedule(ctx context.Context, c *trunkline.Client, pattern string, m trunkline.Message, f *laterFlags) error {
	subject := withID(pattern, scheduleID(&m))
	at := f.time
	if at.IsZero() {
		at = time.Now().Add(f.delay).Truncate(time.Millisecond)
	}
	due := at.UTC().Format(time.RFC3339Nano)
	m.Headers = append([]trunkline.Header{
		{Name: jetstream.ScheduleHeader, Value: []byte("@at " + due)},
		{Name: jetstream.ScheduleTargetHeader, Value: []byte(f.target)},
	}, m.Headers...)
	ack, err := c.PublishSync(ctx, subject, &m)
	if err != nil {
		return explainRefusal(err, subject, pattern, f)
	}
	if ack.Offset >= 0 && slices.ContainsFunc(m.Headers, func(h trunkline.Header) bool { return h.Name == jetstream.IDHeader }) {
		cs.shell.Note("if this %s is a duplicate, the time of the first attempt applies; trunkline schedule ls %s shows it",
			jetstream.IDHeader, errcode.Quote(ack.Topic))
	}
	switch {
	case ack.Offset < 0:
		return fmt.Errorf("nothing is scheduled, because no stream with allow_msg_schedules records %s; %s", subject, f.streamHint())
	case cs.shell.JSON:
		return cs.shell.PrintJSON(struct {
			trunkline.Ack
			Schedule string `json:"schedule"`
			Due      string `json:"due"`
		}{ack, subject, due})
	}
	_, err = fmt.Fprintf(cs.shell.Out, "%s/%d@%d %s, schedule %s, due %s\n", ack.Topic, ack.Partition, ack.Offset, ack.Durability, subject, due)
	return err
}

// explainRefusal adapts the server's advice to the flags. A rule must name the pattern, because each schedule has another id.
func explainRefusal(err error, subject, pattern string, f *laterFlags) error {
	refusal, ok := errors.AsType[*trunkline.ServerError](err)
	if !ok {
		return err
	}
	adapted := *refusal
	adapted.Text = strings.NewReplacer("produce topic:"+subject, `produce "topic:`+pattern+`"`, jetstream.EnableSchedules, f.streamHint()).Replace(refusal.Text)
	return &adapted
}

// streamHint says what to do if no stream with schedules records the subject of the schedule.
func (f *laterFlags) streamHint() string {
	const enable = "run trunkline schedule enable STREAM SUBJECT"
	if f.subject != "" {
		return fmt.Sprintf("give --schedule a subject of the target's stream, such as %s, or %s", withID(laterPrefix+f.target, "NAME"), enable)
	}
	return enable + ", and publish to that subject and not to the name of a topic"
}
