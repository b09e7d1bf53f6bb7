package recordcmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/format"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func (cs *commands) scheduleCommand() *cobra.Command {
	sh := cs.shell
	cmd := shell.Parent("schedule", "Enable, list and cancel scheduled messages")
	cmd.Long = "Enable, list and cancel scheduled messages. trunkline pub --after or --at publishes a schedule, which is a message on\n" +
		"a separate subject. When the schedule is due, the server copies it to its target subject."
	cmd.SuggestFor = []string{"delay", "later", "cron"}
	cmd.AddCommand(&cobra.Command{
		Use: "enable STREAM [SUBJECT…]", Short: "Create or change a stream so that it allows schedules", SuggestFor: []string{"create", "add"},
		Long: "Create or change a stream so that it records the subjects and allows schedules. For each of its subjects, it also\n" +
			"records " + laterPrefix + "SUBJECT, where the schedules wait. This allows rollups too, and cannot be undone.",
		Example: "  trunkline schedule enable JOBS 'jobs.>'",
		Args:    shell.ArgCount(1, shell.AddressesMax), ValidArgsFunction: sh.CompleteTopics, RunE: sh.Connected(cs.enableSchedules),
	}, &cobra.Command{
		Use: "ls STREAM", Short: "List the schedules of a stream, and why some are overdue", Example: "  trunkline schedule ls JOBS",
		Args: shell.ArgCount(1, 1), ValidArgsFunction: sh.CompleteTopics, RunE: sh.Connected(cs.listSchedules),
	}, &cobra.Command{
		Use: "cancel STREAM SCHEDULE", Short: "Cancel a schedule", SuggestFor: []string{"rm", "delete"},
		Long: "Cancel a schedule, identified by its subject. The command fails if the schedule does not exist, for example because\n" +
			"its message was already stored. You need the produce permission on that subject, or the delete permission on the\n" +
			"stream.",
		Example: "  trunkline schedule cancel JOBS later.anna.jobs.mail",
		Args:    shell.ArgCount(2, 2), ValidArgsFunction: cs.completeSchedules, RunE: sh.Connected(cs.cancelSchedule),
	})
	return cmd
}

func (cs *commands) completeSchedules(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) != 1 {
		return cs.shell.CompleteTopics(cmd, args, begun)
	}
	return cs.shell.CompleteNames(cmd, func(ctx context.Context, c *trunkline.Client) (subjects []string, _ error) {
		list, err := allSchedules(ctx, c, args[0])
		for _, s := range list.Schedules {
			subjects = append(subjects, s.Subject)
		}
		return subjects, err
	}, begun)
}

// allSchedules joins the parts of a list. After an error, it has the earlier parts.
func allSchedules(ctx context.Context, c *trunkline.Client, stream string) (trunkline.Schedules, error) {
	all := trunkline.Schedules{Schedules: []answer.Schedule{}}
	for {
		part, err := c.Schedules(ctx, stream, all.Next)
		if err != nil {
			return all, err
		}
		part.Schedules = append(all.Schedules, part.Schedules...)
		all = *part
		if all.Next == 0 {
			return all, nil
		}
	}
}

func (cs *commands) listSchedules(ctx context.Context, c *trunkline.Client, args []string) error {
	list, err := allSchedules(ctx, c, args[0])
	if err != nil {
		return err
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(list)
	}
	if list.Dropped > 0 {
		cs.shell.Note("the limits or the retention of %s have dropped %d of its schedules while they waited", args[0], list.Dropped)
	}
	slices.SortStableFunc(list.Schedules, func(a, b answer.Schedule) int { return dueTime(a).Compare(dueTime(b)) })
	visible := func(text string) string { return string(format.AppendVisible(nil, []byte(text))) }
	table := cs.shell.Table()
	table.Row("SCHEDULE", "TARGET", "DUE", "REPEATS", "AUTHOR", "STATE")
	for _, s := range list.Schedules {
		repeats := s.Pattern
		if strings.HasPrefix(repeats, "@at ") {
			repeats = "no"
		}
		if s.Ends != "" {
			repeats += ", ends " + s.Ends
		}
		state := "waiting"
		if s.Error != "" {
			state = "stuck: " + s.Error
		}
		table.Row(visible(s.Subject), visible(s.Target), s.Due, visible(repeats), s.Author, visible(state))
	}
	return table.Flush()
}

func dueTime(s answer.Schedule) time.Time {
	due, _ := time.Parse(time.RFC3339, s.Due) // it only decides the order
	return due
}

func (cs *commands) cancelSchedule(ctx context.Context, c *trunkline.Client, args []string) error {
	stream, subject := args[0], args[1]
	cancelled, err := c.CancelSchedule(ctx, stream, subject)
	switch {
	case err != nil:
		return err
	case !cancelled:
		return fmt.Errorf("%s has no schedule %s; it may be stored or cancelled already, and trunkline schedule ls %s lists the others",
			stream, subject, errcode.Quote(stream))
	case cs.shell.JSON:
		return cs.shell.PrintJSON(answer.Cancellation{Subject: subject, Cancelled: true})
	}
	_, err = fmt.Fprintln(cs.shell.Out, "cancelled", subject)
	return err
}

func (cs *commands) enableSchedules(ctx context.Context, c *trunkline.Client, args []string) error {
	if err := address.ValidPlainTopic(args[0]); err != nil {
		return shell.AsUsage(err)
	}
	stream := address.Fold(args[0])
	verb := "UPDATE"
	config, err := askStream(ctx, c, "INFO."+stream, map[string]any{})
	switch isNew := errors.Is(err, errNoStream); {
	case isNew && len(args) == 1:
		return shell.Usage("there is no stream %s; to create it, add its subjects, such as 'jobs.>'", stream)
	case isNew:
		verb = "CREATE"
		config = map[string]any{"name": stream}
	case err != nil:
		return err
	default:
		if err := checkSchedulable(ctx, c, args[0]); err != nil {
			return err
		}
	}
	var subjects []string
	present, _ := config["subjects"].([]any)
	for _, s := range present {
		subjects = append(subjects, fmt.Sprint(s))
	}
	subjects = withLaterSubjects(subjects, args[1:])
	config["subjects"] = subjects
	config["allow_msg_schedules"] = true
	config, err = askStream(ctx, c, verb+"."+stream, config)
	if err != nil {
		return err
	}
	cs.noteMaxAge(stream, config)
	if verb == "UPDATE" {
		targets := make(map[string]string)
		for _, s := range subjects {
			if target, isLater := strings.CutPrefix(s, laterPrefix); isLater {
				targets[s] = target
			}
		}
		cs.noteEarlyConsumers(ctx, c, stream, targets)
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(config)
	}
	_, err = fmt.Fprintf(cs.shell.Out, "stream %s allows schedules, and records %s\n", stream, strings.Join(subjects, " "))
	return err
}

// checkSchedulable explains why a topic cannot get schedules. The server's refusal would be in JetStream's terms.
func checkSchedulable(ctx context.Context, c *trunkline.Client, name string) error {
	const hint = "create a stream with trunkline schedule enable NEW 'jobs.>'"
	switch t, err := c.TopicInfo(ctx, name); {
	case err != nil: // the topic of the stream may have another name; the server decides
	case len(t.Partitions) > 1:
		return fmt.Errorf("%s has %d partitions, and schedules need a stream with one; %s", name, len(t.Partitions), hint)
	case subjectsOf(t)[0] == "":
		return fmt.Errorf("%s records no subjects, which schedules need; %s", name, hint)
	}
	return nil
}

// withLaterSubjects adds some subjects to those of a stream, and then the subjects for the schedules of all.
func withLaterSubjects(subjects, added []string) []string {
	for _, s := range added {
		if !slices.Contains(subjects, s) {
			subjects = append(subjects, s)
		}
	}
	for _, s := range slices.Clone(subjects) {
		if !strings.HasPrefix(s, laterPrefix) && !address.RecordsSome(subjects, laterPrefix+s) {
			subjects = append(subjects, laterPrefix+s)
		}
	}
	return subjects
}

var errNoStream = errors.New("stream not found")

const streamRequestTime = 30 * time.Second

// askStream makes a request of JetStream's API about a stream, and returns the configuration in its answer.
func askStream(ctx context.Context, c *trunkline.Client, request string, body map[string]any) (map[string]any, error) {
	text, err := askAPI(ctx, c, "STREAM."+request, body)
	if err != nil {
		return nil, err
	}
	return parseStream(text)
}

func askAPI(ctx context.Context, c *trunkline.Client, request string, body map[string]any) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, streamRequestTime)
	defer cancel()
	text, _ := json.Marshal(body) // its values come from JSON
	replies, err := c.Request(ctx, "$JS.API."+request, &trunkline.Message{Value: text})
	if err != nil {
		return nil, err
	}
	defer replies.Stop()
	for reply, err := range replies.Messages(ctx) {
		if err != nil {
			return nil, err
		}
		return bytes.Clone(reply.Value), nil
	}
	return nil, errors.New("the server has not answered; try again")
}

func parseStream(text []byte) (map[string]any, error) {
	const streamNotFound = 10059
	var info struct {
		Config map[string]any
		Error  struct {
			Number      int `json:"err_code"`
			Description string
		}
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&info); err != nil {
		return nil, fmt.Errorf("read the description of the stream: %w", err)
	}
	code, what, _ := strings.Cut(info.Error.Description, ": ")
	switch _, isCode := errcode.Lookup(errcode.Code(code)); {
	case info.Error.Number == streamNotFound:
		return nil, errNoStream
	case isCode:
		return nil, &trunkline.ServerError{Code: errcode.Code(code), Text: what}
	case info.Error.Number != 0 || info.Config == nil:
		return nil, fmt.Errorf("the server has refused the stream: %s", info.Error.Description)
	}
	return info.Config, nil
}
