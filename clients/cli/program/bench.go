package program

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/bulk"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/lookup"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/measure"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/recordcmd"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	"github.com/trunkline-mq/trunkline/clients/cli/internal/target"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// benchFlags are the flags of the measurements as they were given.
type benchFlags struct {
	measure.Options
	partitions  int
	csv, pub    bool
	live        bool
	acks        string
	compression string
}

// codecs returns the codecs for --compression.
func codecs() map[string]trunkline.Codec {
	return map[string]trunkline.Codec{
		"none": trunkline.NoCompression, "gzip": trunkline.Gzip,
		"snappy": trunkline.Snappy, "lz4": trunkline.LZ4, "zstd": trunkline.Zstd,
	}
}

// publisher returns the sender of the records and the function that closes it.
func (f *benchFlags) publisher(c *trunkline.Client, opts ...trunkline.ProducerOption) (by measure.Publisher, end func(), err error) {
	if f.pub {
		return measure.ByClient(c), func() {}, nil
	}
	p, err := c.NewProducer(append(opts, trunkline.WithAcks(trunkline.Acks(f.acks)), trunkline.WithCompression(codecs()[f.compression]))...)
	if err != nil {
		return measure.Publisher{}, nil, err
	}
	by = measure.ByProducer(p)
	return by, by.Close, nil
}

// benchJob does one measurement.
type benchJob func(ctx context.Context, c *trunkline.Client, to address.Address, f *benchFlags) (measure.Result, error)

// benchKind is a measurement there is.
type benchKind struct {
	name, short, long string
	count             int // default number of records; 0: all that exist
	job               benchJob
}

func (a *app) benchCommand() *cobra.Command {
	cmd := shell.Parent("bench", "Benchmark a server")
	cmd.Long = "Benchmark a server over one connection of this client. With --rate, records are sent on a fixed schedule, and latency\n" +
		"is measured from the scheduled time. Records stay in the topic. Results go to standard output as text, --json or\n" +
		"--csv."
	for _, kind := range []benchKind{
		{"produce", "Publish records as fast as they are acknowledged",
			"Publish N records in batches, without waiting for each acknowledgement. Check that all are acknowledged and that offsets\n" +
				"have no gaps; nobody else may publish to the topic meanwhile. If the topic exists and has several replicas,\n" +
				"unacknowledged batches are retried for up to two minutes.", 100_000, a.benchProduce},
		{"consume", "Read existing records as fast as possible",
			"Read N records from ADDRESS, from the earliest unless it has a position. Without --count, read to the current end\n" +
				"of the log. Check that offsets have no gaps.", 0, a.benchConsume},
		{"pubsub", "Publish and receive the same records at the same time",
			"Publish N records and receive them over a second connection. Measure the acknowledgement latency and the end-to-end\n" +
				"latency. With --live, ADDRESS may be a live subject.", 100_000, a.benchPubSub},
		{"latency", "Publish one record at a time",
			"Publish N records, each after the previous one was acknowledged and delivered, and measure the latency.", 1_000, a.benchLatency},
	} {
		cmd.AddCommand(a.benchKindCommand(kind))
	}
	return cmd
}

func (a *app) benchKindCommand(kind benchKind) *cobra.Command {
	var f benchFlags
	line := kind.name + " ADDRESS [--count N] [--csv]"
	if kind.produces() {
		line = kind.name + " ADDRESS [--count N] [--size BYTES] [--rate R] [--partitions N] [--csv]"
	}
	cmd := &cobra.Command{
		Use: line, Short: kind.short, Long: kind.long, Args: shell.ArgCount(1, 1), DisableFlagsInUseLine: true, ValidArgsFunction: a.shell.CompleteTopics,
	}
	f.declare(cmd, kind)
	var to address.Address
	cmd.PreRunE = func(cmd *cobra.Command, args []string) (err error) {
		if err := f.check(cmd, kind); err != nil {
			return err
		}
		if f.csv && a.shell.JSON {
			return errors.New("--csv and --json cannot be combined; leave one of them out")
		}
		forUse := (*address.Address).ForPublish
		if !kind.produces() {
			forUse = (*address.Address).ForRead
		}
		to, err = shell.CheckAddress(args[0], forUse)
		if err != nil {
			return err
		}
		if !kind.produces() {
			return shell.CheckStored(&to)
		}
		return a.shell.CheckName(&to, f.live)
	}
	cmd.RunE = a.shell.Connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
		if cmd.Flags().Changed("partitions") {
			if err := c.CreateTopic(ctx, string(to.Topic), trunkline.TopicConfig{Partitions: f.partitions}); err != nil {
				return err
			}
		} else if kind.produces() {
			defer recordcmd.WatchCreation(ctx, a.shell, c, to)()
		}
		return a.bench(ctx, c, to, &f, kind.job)
	})
	return cmd
}

func (k benchKind) produces() bool { return k.name != "consume" }

func (f *benchFlags) declare(cmd *cobra.Command, kind benchKind) {
	flags := cmd.Flags()
	flags.IntVar(&f.Count, "count", kind.count, "`N` records")
	flags.BoolVar(&f.csv, "csv", false, "print the result as CSV, with a header line")
	if kind.produces() {
		flags.IntVar(&f.Size, "size", 100, "`BYTES` of a record's value")
		flags.Float64Var(&f.Rate, "rate", 0, "publish `R` records a second; default is as fast as possible")
		flags.IntVar(&f.partitions, "partitions", 0, "create the topic first, with `N` partitions")
		flags.BoolVar(&f.live, "live", false, shell.LiveHelp)
	}
	if kind.name == "produce" || kind.name == "pubsub" {
		flags.IntVar(&f.Window, "window", 0, "keep at most `N` records in flight; default is the client's limit")
	}
	f.acks = "all"
	f.compression = "none"
	if kind.name == "produce" {
		flags.StringVar(&f.acks, "acks", f.acks, "`WHAT` to wait for: 0 (nothing), 1 (the leader) or all")
		flags.StringVar(&f.compression, "compression", f.compression, "compress batches with `CODEC`: none, gzip, snappy, lz4 or zstd")
		flags.BoolVar(&f.pub, "pub", false, "publish each record separately with PUB, instead of in batches")
	}
}

func (f *benchFlags) check(cmd *cobra.Command, kind benchKind) error {
	for _, b := range []bound{{"count", f.Count, 1}, {"size", f.Size, 0}, {"partitions", f.partitions, 1}, {"window", f.Window, 1}} {
		if cmd.Flags().Changed(b.flag) && b.value < b.min {
			return fmt.Errorf("--%s %d is less than %d", b.flag, b.value, b.min)
		}
	}
	_, known := codecs()[f.compression]
	switch {
	case shell.CheckAcks(f.acks) != nil:
		return shell.CheckAcks(f.acks)
	case !known:
		return fmt.Errorf("--compression %q is not none, gzip, snappy, lz4 or zstd", f.compression)
	case f.pub && (cmd.Flags().Changed("acks") || cmd.Flags().Changed("compression")):
		return errors.New("--acks and --compression apply only to batches; leave --pub out")
	case cmd.Flags().Changed("rate") && !(f.Rate > 0 && f.Rate <= 1e9):
		return fmt.Errorf("--rate %v is not above 0", f.Rate)
	case (kind.name == "pubsub" || kind.name == "latency") && f.Size < measure.StampBytes:
		return fmt.Errorf("--size %d: %w", f.Size, measure.ErrTooSmall)
	}
	return nil
}

// bound is the lowest value of a flag.
type bound struct {
	flag       string
	value, min int
}

// bench runs a measurement and prints it, even if it ended early.
func (a *app) bench(ctx context.Context, c *trunkline.Client, to address.Address, f *benchFlags, job benchJob) error {
	r, err := job(ctx, c, to, f)
	if r.Bench == "" { // it has not begun
		return err
	}
	if printed := a.printMeasured(r, f.csv); err == nil {
		err = printed
	}
	return err
}

func (a *app) benchProduce(ctx context.Context, c *trunkline.Client, to address.Address, f *benchFlags) (measure.Result, error) {
	opts := []trunkline.ProducerOption{trunkline.RetryUnknown(false)}
	if !f.pub && isReplicated(ctx, c, string(to.Topic)) { // a failover is part of the measurement
		retrying, err := shell.Dial(ctx, target.Beside(c))
		if err != nil {
			return measure.Result{}, err
		}
		defer retrying.Close()
		c = retrying
		opts = []trunkline.ProducerOption{trunkline.WithRecordTimeout(bulk.Patience), trunkline.RetryIf(bulk.IsWorthRetry)}
	}
	by, end, err := f.publisher(c, opts...)
	if err != nil {
		return measure.Result{}, err
	}
	defer end()
	defer a.progress(f)()
	return measure.Produce(ctx, by, to.String(), f.Options)
}

func isReplicated(ctx context.Context, c *trunkline.Client, topic string) bool {
	all, err := c.Metadata(ctx, topic)
	return err == nil && len(all.Topics) == 1 && lookup.CountReplicas(&all.Topics[0]) > 1
}

func (a *app) benchConsume(ctx context.Context, c *trunkline.Client, from address.Address, f *benchFlags) (measure.Result, error) {
	if from.Position.Kind == address.None {
		from.Position.Kind = address.Earliest
	}
	if f.Count == 0 {
		n, err := a.recordsFrom(ctx, c, from)
		if err != nil {
			return measure.Result{}, err
		}
		if n == 0 {
			return measure.Result{}, fmt.Errorf("%s has no records; trunkline bench produce makes some", from)
		}
		f.Count = n
	}
	defer a.progress(f)()
	return measure.Consume(ctx, c, from.String(), f.Options)
}

// recordsFrom counts the records from an address to the end.
func (a *app) recordsFrom(ctx context.Context, c *trunkline.Client, from address.Address) (int, error) {
	topic, err := c.TopicInfo(ctx, string(from.Topic))
	if err != nil {
		return 0, err
	}
	n := 0
	for id := range partition.ID(len(topic.Partitions)) {
		if from.Partition != partition.None && from.Partition != id {
			continue
		}
		part, err := lookup.Partition(topic, id)
		if err != nil {
			return 0, err
		}
		start := part.Start
		if from.Position.Kind != address.Earliest {
			one := from
			one.Partition = id
			start, err = lookup.Offset(ctx, c, one, part)
			if err != nil {
				return 0, err
			}
		}
		n += int(max(0, part.HighWatermark-start))
	}
	if from.Partition != partition.None {
		_, err = lookup.Partition(topic, from.Partition)
	}
	return n, err
}

// listened returns the address to subscribe to for records that are published to an address.
func listened(to address.Address) string {
	return string(to.Topic)
}

func (a *app) benchPubSub(ctx context.Context, c *trunkline.Client, to address.Address, f *benchFlags) (measure.Result, error) {
	defer a.progress(f)()
	return measure.PubSub(ctx, c, to.String(), listened(to), f.Options)
}

func (a *app) benchLatency(ctx context.Context, c *trunkline.Client, to address.Address, f *benchFlags) (measure.Result, error) {
	defer a.progress(f)()
	return measure.RoundTrip(ctx, c, to.String(), listened(to), f.Options)
}

// progress shows a progress bar during a measurement, until end is called.
func (a *app) progress(f *benchFlags) (end func()) {
	if f.csv {
		return func() {}
	}
	f.Progress, end = a.shell.Progress(f.Count)
	return end
}

func (a *app) printMeasured(r measure.Result, asCSV bool) error {
	switch {
	case a.shell.JSON:
		return a.shell.PrintJSON(r)
	case asCSV:
		return writeCSV(a.shell.Out, r)
	}
	verb := "acknowledged"
	n := r.Acknowledged
	of := r.Sent
	if r.Bench == "consume" {
		fmt.Fprintf(a.shell.Out, "%d records received", r.Received)
	} else {
		fmt.Fprintf(a.shell.Out, "%d of %d records %s%s", n, of, verb, shell.DurabilityClause(r.Durability))
		if r.Bench != "produce" {
			fmt.Fprintf(a.shell.Out, ", %d delivered", r.Received)
		}
	}
	fmt.Fprintf(a.shell.Out, ", partitions: %d, %s each, in %.2f s\n", r.Partitions, humanize.IBytes(uint64(r.Size)), r.Seconds)
	fmt.Fprintf(a.shell.Out, "%s records/s, %.1f MB/s\n", humanize.Comma(int64(r.RecordsPerSecond)), r.BytesPerSecond/1e6)
	for _, l := range []struct {
		what string
		*measure.Latency
	}{{"answered", r.Answered}, {"delivered", r.Delivered}} {
		if l.Latency != nil {
			fmt.Fprintf(a.shell.Out, "%s within (ms): p50 %.3f, p90 %.3f, p99 %.3f, p99.9 %.3f, max %.3f\n", l.what, l.P50, l.P90, l.P99, l.P999, l.Max)
		}
	}
	return a.shell.Out.Flush()
}

// writeCSV writes a line of names and one of values. A latency that was not measured is empty.
func writeCSV(w io.Writer, r measure.Result) error {
	names := []string{"bench", "address", "sent", "acknowledged", "received", "partitions", "size", "rate", "seconds", "records_per_second", "bytes_per_second"}
	number := func(f float64) string { return strconv.FormatFloat(f, 'f', -1, 64) }
	values := []string{r.Bench, r.Address, strconv.Itoa(r.Sent), strconv.Itoa(r.Acknowledged), strconv.Itoa(r.Received), strconv.Itoa(r.Partitions),
		strconv.Itoa(r.Size), number(r.Rate), number(r.Seconds), number(r.RecordsPerSecond), number(r.BytesPerSecond)}
	for _, l := range []struct {
		what string
		*measure.Latency
	}{{"latency", r.Answered}, {"delivery", r.Delivered}} {
		for _, q := range []string{"mean", "p50", "p90", "p99", "p999", "p9999", "max"} {
			names = append(names, l.what+"_ms_"+q)
		}
		if l.Latency == nil {
			values = append(values, make([]string, 7)...)
			continue
		}
		for _, v := range []float64{l.Mean, l.P50, l.P90, l.P99, l.P999, l.P9999, l.Max} {
			values = append(values, number(v))
		}
	}
	c := csv.NewWriter(w)
	return c.WriteAll([][]string{names, values})
}
