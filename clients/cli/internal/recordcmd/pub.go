package recordcmd

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/bulk"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/measure"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/payload/tombstone"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// pubFlags are the flags of pub as they were given.
type pubFlags struct {
	key, keyBase64 string
	headers        []string
	null           bool
	file           string
	lines, records bool
	delimiter      string
	keepGoing      bool
	atomic         bool
	template       bool
	live, crlf     bool
	count          int
	acks           string
	later          laterFlags
	encoding       encoding
	to             address.Address
	common         trunkline.Message // key, headers and null flag of every record
}

const pubHelp = "Publish BODY, a file, or standard input as one record, and print its address. Empty input makes an empty record.\n\n" +
	"With --lines each line is a record. Lines end at LF; a CR is data unless --crlf is given. With --records each line is\n" +
	"a record in the JSON that sub and get print with --json; its topic, partition and offset are ignored. Both modes\n" +
	"accept UTF-8, and UTF-16 with a byte-order mark. After a connection failure, they reconnect and retry unacknowledged\n" +
	"records for up to two minutes. The number of possible duplicates is printed to standard error. Without these flags,\n" +
	"the command does not retry.\n\n" +
	"With --atomic the lines are one transaction: all are stored, or none. They must fit into the server's limits.pending,\n" +
	"8 MiB by default. Exit code 6 means that the outcome is unknown, and the error says how to find it out.\n\n" +
	"With --count, BODY, key and headers are templates: {{.Count}} is the record's number from 1, {{.Time}} the time,\n" +
	"{{.Unix}} the time in seconds, {{random 8}} a random text of 8 letters and digits.\n\n" +
	encodeHelp +
	"You can safely retry a record that has a Nats-Msg-Id header: the topic stores it once within its\n" +
	"duplicate.window, and the same address is printed. This also applies to the lines of --records, except for records that\n" +
	"were saved from the destination, and for a saved record whose id an earlier line has. These are always stored.\n\n" +
	"In a compacted topic with several partitions, a tombstone goes to each partition that has a value of its key. To find\n" +
	"them, the command first reads the topic, unless ADDRESS names a partition.\n\n" +
	"With --after or --at, the message is scheduled, and the server stores it when it is due. ADDRESS must be a subject of\n" +
	"a stream that allows schedules; see trunkline schedule --help. The output names the schedule, so that you can cancel\n" +
	"it.\n\n" +
	"The acknowledgement ends with the record's durability, such as disk. With --acks 0 the server acknowledges a record\n" +
	"when it has received it, and does not report a failure to store it."

func (cs *commands) pubCommand() *cobra.Command {
	var f pubFlags
	cmd := &cobra.Command{
		Use:   "pub ADDRESS [BODY] [--key K] [-H name:value]… [--acks 0|1|all] [--count N] | pub ADDRESS --lines [--file FILE]",
		Short: "Publish a record, or each line of a file", SuggestFor: []string{"publish", "send", "produce"},
		Long: pubHelp,
		Example: "  trunkline pub orders 'two coffees' --key anna -H colour:green\n" +
			"  trunkline pub orders 'one tea' -H Nats-Msg-Id:order-17\n" +
			"  trunkline pub jobs.mail 'remind anna' --after 10m\n" +
			"  trunkline pub orders '{\"item\":\"tea\"}' --schema orders-value\n" +
			"  trunkline pub orders --lines --file orders.txt\n" +
			"  trunkline pub orders 'order {{.Count}}' --key 'customer-{{random 2}}' --count 1000\n" +
			"  trunkline sub orders@earliest --exit --json | trunkline pub copy --records",
		Args:                  shell.ArgCount(1, 2),
		PersistentPreRun:      shell.UnquoteFirst,
		DisableFlagsInUseLine: true,
		ValidArgsFunction:     cs.shell.CompleteTopics,
	}
	cmd.Flags().StringVar(&f.key, "key", "", "the record's `KEY`")
	cmd.Flags().StringVar(&f.keyBase64, "key-base64", "", "the record's key, any bytes, in `BASE64`")
	cmd.Flags().StringArrayVarP(&f.headers, "header", "H", nil, "a header, `name:value`; repeatable")
	cmd.Flags().BoolVar(&f.null, "null", false, "publish a null value, like a tombstone in Kafka")
	cmd.Flags().StringVar(&f.file, "file", "", "read `FILE` instead of standard input")
	cmd.Flags().BoolVar(&f.lines, "lines", false, "publish each line of the input")
	cmd.Flags().BoolVar(&f.crlf, "crlf", false, "with --lines: lines end at CR LF or LF, as in files from Windows")
	cmd.Flags().BoolVar(&f.records, "records", false, "publish each line of the input, which is JSON")
	cmd.Flags().StringVar(&f.delimiter, "key-delimiter", "", "with --lines: the key is the part of a line before the first `TEXT`")
	cmd.Flags().BoolVar(&f.keepGoing, "keep-going", false, "with --lines or --records: continue after a rejected line; the exit code is then 1")
	cmd.Flags().BoolVar(&f.atomic, "atomic", false, "with --lines or --records: store all lines or none")
	cmd.Flags().IntVar(&f.count, "count", 1, "publish the record `N` times")
	cmd.Flags().StringVar(&f.acks, "acks", "all", "wait for `0|1|all`: receipt by the server, the leader's write, or the topic's full durability")
	cmd.Flags().BoolVar(&f.template, "template", false, "treat BODY, key and headers as templates; on by default with --count")
	cmd.Flags().BoolVar(&f.live, "live", false, shell.LiveHelp)
	f.later.declare(cmd)
	f.encoding.declare(cs.shell, cmd)
	cmd.PreRunE = func(cmd *cobra.Command, args []string) (err error) {
		if !cmd.Flags().Changed("template") {
			f.template = cmd.Flags().Changed("count")
		}
		if err := cmp.Or(f.check(cmd, len(args)), f.encoding.key.check(cs.shell, cmd), f.encoding.value.check(cs.shell, cmd)); err != nil {
			return err
		}
		f.common, err = f.message(cmd)
		if err != nil {
			return err
		}
		to, err := shell.CheckAddress(args[0], (*address.Address).ForPublish)
		if err != nil {
			return err
		}
		if err := f.later.parse(cmd, &to); err != nil {
			return err
		}
		f.to = to
		f.encoding.topic = string(to.Topic)
		if f.encoding.value.registry == nil && !f.records && !f.null && !f.live {
			registry, _ := cs.shell.Registry() // a plain publish works without it
			f.encoding.mayLackSchema = registry != nil
		}
		cs.hasNotedLive = address.ValidPlainTopic(string(to.Topic)) != nil // the command line says so
		return cs.shell.CheckName(&to, f.live)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		cs.shell.Begin()
		if err := cmp.Or(f.encoding.key.load(cmd.Context()), f.encoding.value.load(cmd.Context())); err != nil {
			return err
		}
		defer f.encoding.noteKeys(cs.shell)
		defer f.encoding.noteSchemas(cs.shell)
		if f.lines || f.records { // for long: it outlives the server's restarts
			hooks, repeated := cs.repeatHooks()
			return cs.shell.Dialled(func(ctx context.Context, c *trunkline.Client, args []string) error {
				return cs.publishInput(ctx, c, args[0], &f, repeated)
			}, trunkline.WithHooks(hooks))(cmd, args)
		}
		return cs.shell.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
			return cs.publishBody(ctx, c, args, &f)
		})(cmd, args)
	}
	return cmd
}

// publishBody publishes one record, --count times.
func (cs *commands) publishBody(ctx context.Context, c *trunkline.Client, args []string, f *pubFlags) error {
	f.encoding.sample(ctx, c)
	m := f.common
	in, err := cs.input(ctx, f.file)
	if err != nil {
		return err
	}
	defer in.Close()
	var quota int64
	if f.count > 1 {
		quota = cs.quota(ctx, c)
	}
	by, end, err := f.publisher(c, quota)
	if err != nil {
		return err
	}
	defer end()
	switch {
	case f.null:
	case len(args) == 2:
		m.Value = []byte(args[1])
	default:
		m.Value, err = readBody(in, f.encoding.inputLimit(c.Info().MaxPayload))
		if err != nil {
			return err
		}
	}
	next, err := bulk.NewRepeater(m, f.template, func(err error) error { return shell.AsUsage(err) })
	if err != nil {
		return shell.AsUsage(err)
	}
	next = f.encoding.wrap(next)
	if f.later.isSet {
		return cs.publishLater(ctx, c, next, f)
	}
	d := newDestination(ctx, cs.shell, c, f.to)
	defer d.noteCreation(ctx)
	if key := d.keys.keyOf(&m); !f.template && f.encoding.key.registry == nil {
		d.keys.index = tombstone.NewIndex(key) // all records have this key
	}
	by.Publish = d.keys.wrap(by.Publish, by.Flush)
	if err := cs.publish(ctx, by, args[0], next, f.count); err != nil {
		return err
	}
	cs.noteSchedule(ctx, c, args[0], &f.common)
	return nil
}

// quota returns bulk.Options.Quota. A server with an anonymous user requires no login, although the client may have a token.
func (cs *commands) quota(ctx context.Context, c *trunkline.Client) int64 {
	if !cs.shell.Target.HasLogin() {
		return 0
	}
	return bulk.QuotaOf(ctx, c)
}

// publisher returns the sender for BODY and the function that closes it. PUB has no acks option and cannot
// carry all binary headers, so these need PRODUCE. Only PUB deduplicates.
func (f *pubFlags) publisher(c *trunkline.Client, quota int64) (by measure.Publisher, end func(), err error) {
	hasID := bulk.MessageID(f.common.Headers) != nil
	if f.encoding.addsHeaders() {
		if hasID {
			return by, nil, shell.Usage("a record with a schema in a header cannot be deduplicated; leave Nats-Msg-Id or the schema's header out")
		}
		p, err := bulk.New(c, bulk.Options{Acks: trunkline.Acks(f.acks), Exact: true, Quota: quota})
		if err != nil {
			return by, nil, err
		}
		return measure.Publisher{Publish: p.Publish, Flush: p.Flush, Close: p.Close}, p.Close, nil
	}
	if f.acks == string(trunkline.AcksAll) || hasID {
		by = measure.ByClient(c)
		by.Publish = bulk.Paced(c, quota)
		return by, func() {}, nil
	}
	p, err := c.NewProducer(trunkline.WithAcks(trunkline.Acks(f.acks)), trunkline.RetryUnknown(false), bulk.Buffer(quota))
	if err != nil {
		return by, nil, err
	}
	by = measure.ByProducer(p)
	return by, by.Close, nil
}

// check refuses flags that do not go together.
func (f *pubFlags) check(cmd *cobra.Command, args int) error {
	many := f.lines || f.records
	changed := cmd.Flags().Changed
	switch {
	case f.lines && f.records:
		return errors.New("--lines and --records cannot be combined: a line is a value or a record in JSON")
	case many && args > 1:
		return errors.New("--lines and --records read standard input or a file; leave BODY out")
	case many && changed("count"):
		return errors.New("--lines and --records cannot be combined with --count")
	case many && f.template:
		return errors.New("--template is for one record that is published --count times, not for lines")
	case f.records && (changed("key") || changed("key-base64") || len(f.headers) > 0 || f.null):
		return errors.New("with --records, key, headers and null are taken from the lines")
	case f.null && (f.lines || args > 1 || f.file != ""):
		return errors.New("--null is a record without a value; leave the value out")
	case f.file != "" && args > 1:
		return errors.New("--file and BODY both set the value; leave one of them out")
	case changed("key") && changed("key-base64"):
		return errors.New("--key and --key-base64 both set the key; leave one of them out")
	case changed("key-delimiter") && (!f.lines || f.delimiter == ""):
		return errors.New("--key-delimiter needs --lines, and must not be empty")
	case changed("key-delimiter") && (changed("key") || changed("key-base64")):
		return errors.New("--key-delimiter takes the key from the line; leave --key out")
	case changed("key-schema") && !(changed("key") || changed("key-base64") || changed("key-delimiter") || f.records):
		return errors.New("--key-schema needs a key; add --key with its JSON")
	case f.crlf && !f.lines:
		return errors.New("--crlf is for --lines")
	case f.keepGoing && !many:
		return errors.New("--keep-going is for --lines and --records")
	case f.atomic && !many:
		return errors.New("--atomic is for --lines and --records")
	case f.atomic && (f.keepGoing || f.live || f.acks != string(trunkline.AcksAll)):
		return errors.New("--atomic stores all lines or none; leave --keep-going, --live and --acks out")
	case f.count < 1:
		return fmt.Errorf("--count %d is less than 1", f.count)
	}
	return shell.CheckAcks(f.acks)
}

// message returns the fields that the flags set for every record.
func (f *pubFlags) message(cmd *cobra.Command) (m trunkline.Message, err error) {
	if cmd.Flags().Changed("key") {
		m.Key = []byte(f.key)
	}
	if cmd.Flags().Changed("key-base64") {
		m.Key, err = base64.StdEncoding.DecodeString(f.keyBase64)
		if err != nil {
			return m, fmt.Errorf("--key-base64 %q is not valid base64", f.keyBase64)
		}
	}
	m.Headers, err = readHeaders(f.headers)
	if f.lines && bulk.MessageID(m.Headers) != nil {
		return m, errors.New("all lines would have the same Nats-Msg-Id, so only the first would count; use --records with an id in each line")
	}
	return m, err
}

func readHeaders(list []string) ([]trunkline.Header, error) {
	var headers []trunkline.Header
	for _, h := range list {
		name, value, ok := strings.Cut(h, ":")
		if !ok || name == "" {
			return nil, fmt.Errorf("-H %q is not name:value", h)
		}
		headers = append(headers, trunkline.Header{Name: name, Value: []byte(strings.Trim(value, " \t"))})
	}
	return headers, nil
}

// input is the file that was named, or standard input.
func (cs *commands) input(ctx context.Context, file string) (io.ReadCloser, error) {
	if file == "" {
		return io.NopCloser(shell.Interruptible(ctx, cs.shell.Stdin)), nil
	}
	return os.Open(file)
}

// readBody reads all input, up to the server's limit.
func readBody(in io.Reader, limit int) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(in, int64(limit)+1))
	if err != nil {
		return nil, fmt.Errorf("read the input: %w", err)
	}
	if len(body) > limit {
		return nil, fmt.Errorf("%w: the input is longer than the %d bytes the server accepts; --lines publishes each line as a record",
			trunkline.ErrTooLarge, limit)
	}
	return body, nil
}

// resultsMax is how many results of --count are waited for at a time.
const resultsMax = 1024

// result is the future outcome of a publish.
type result struct {
	known chan struct{}
	ack   trunkline.Ack // set before known is closed
	err   error         // set before known is closed
}

func (r *result) complete(ack trunkline.Ack, err error) {
	r.ack = ack
	r.err = err
	close(r.known)
}

// publish sends count records and prints each answer in order. At the first failure or an interrupt it stops, prints
// the answers for records in flight, and then a summary.
func (cs *commands) publish(ctx context.Context, by measure.Publisher, to string, next func() (*trunkline.Message, error), count int) error {
	var under []*result // way, from the oldest on
	var failed error
	acked := 0
	keep := func(err error) {
		if failed == nil {
			failed = err
		}
	}
	tried := 0
	for ; tried < count && failed == nil; tried++ {
		failed = context.Cause(ctx)
		if failed != nil { // publishing itself ends only where it has to wait
			break
		}
		m, err := next()
		if err != nil {
			failed = err
			break
		}
		r := &result{known: make(chan struct{})}
		failed = by.Publish(ctx, to, m, r.complete)
		if failed != nil {
			break
		}
		under = append(under, r)
		if len(under) < resultsMax {
			continue
		}
		n, err := cs.printResults(ctx, by, under)
		under = nil
		acked = acked + n
		keep(err)
	}
	n, err := cs.printResults(ctx, by, under)
	acked += n
	keep(err)
	if failed != nil && tried > 0 && count > 1 {
		cs.shell.Note("%d of %d records acknowledged", acked, count)
	}
	return failed
}

// printResults waits for results, an interrupted run only for a little, and prints them. It returns how many are
// acknowledged, and the first failure.
func (cs *commands) printResults(ctx context.Context, by measure.Publisher, results []*result) (acked int, failed error) {
	for _, r := range results {
		select {
		case <-r.known:
		case <-ctx.Done():
			_ = by.Drain(ctx) // the results contain the errors
			<-r.known
		}
		err := r.err
		if err == nil {
			acked++
			err = cs.printAck(r.ack)
		}
		if err != nil && failed == nil {
			failed = err
		}
	}
	return acked, failed
}

// storedNowhere is printed for messages on live subjects, because a misspelt topic name would lose them silently.
const storedNowhere = "that is a live subject, not a topic: the message went to its current subscribers, and is not stored"

func (cs *commands) printAck(ack trunkline.Ack) error {
	if cs.shell.JSON {
		return cs.shell.PrintJSON(ack)
	}
	if ack.Offset < 0 {
		if ack.Durability == trunkline.DurabilityLive && !cs.hasNotedLive {
			cs.hasNotedLive = true
			cs.shell.Note(storedNowhere)
		}
		_, err := fmt.Fprintln(cs.shell.Out, ack.Durability)
		return err
	}
	_, err := fmt.Fprintf(cs.shell.Out, "%s/%d@%d %s\n", ack.Topic, ack.Partition, ack.Offset, ack.Durability)
	return err
}
