package recordcmd

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
)

// The notes of this file follow a successful request, so a failed lookup only omits them.

// streamOf returns the name and the configuration of the stream that records a subject. The latter is nil if unknown.
func streamOf(ctx context.Context, c *trunkline.Client, topics []trunkline.Topic, subject string) (string, map[string]any) {
	i := slices.IndexFunc(topics, func(t trunkline.Topic) bool { return address.RecordsSome(subjectsOf(&t), subject) })
	if i < 0 {
		return "", nil
	}
	stream := address.Fold(topics[i].Name)
	config, _ := askStream(ctx, c, "INFO."+stream, map[string]any{})
	return stream, config
}

// maxAge returns the age at which a stream removes its messages, or 0.
func maxAge(config map[string]any) time.Duration {
	number, _ := config["max_age"].(json.Number)
	age, _ := number.Int64()
	return time.Duration(age)
}

// noteMaxAge warns that a stream removes its schedules at some age.
func (cs *commands) noteMaxAge(stream string, config map[string]any) {
	if age := maxAge(config); age > 0 {
		cs.shell.Note("a repeating schedule ends after %s, which is the retention of %s; trunkline topic alter %s --set retention.time=-1 lifts that limit",
			address.FormatDuration(age), stream, errcode.Quote(stream))
	}
}

// noteEarlyConsumers names the consumers that get both a schedule and its due message. targets has the target for each
// subject of schedules; both may be patterns.
func (cs *commands) noteEarlyConsumers(ctx context.Context, c *trunkline.Client, stream string, targets map[string]string) {
	if readers, _ := findScheduleReaders(ctx, c, stream, targets); len(readers.early) > 0 {
		cs.shell.Note("these consumers of %s get each schedule at once, so a job runs early, and a work queue then drops its schedule: %s; "+
			"give them a filter that selects only the targets", stream, words.Some(readers.early))
	}
}

// noteSchedule prints the notes for a message whose own headers make it a schedule.
func (cs *commands) noteSchedule(ctx context.Context, c *trunkline.Client, subject string, m *trunkline.Message) {
	headers := make(map[string]string)
	for _, h := range slices.Backward(m.Headers) { // the first of a name counts
		headers[h.Name] = string(h.Value)
	}
	pattern := headers[jetstream.ScheduleHeader]
	if pattern == "" {
		return
	}
	topics, _ := c.Topics(ctx)
	stream, config := streamOf(ctx, c, topics, subject)
	if config["allow_msg_schedules"] != true {
		return
	}
	if !strings.HasPrefix(pattern, "@at ") && headers[jetstream.TTLHeader] != "never" {
		cs.noteMaxAge(stream, config)
	}
	cs.noteEarlyConsumers(ctx, c, stream, map[string]string{subject: headers[jetstream.ScheduleTargetHeader]})
}
