package program

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/clustercmd"
	"github.com/trunkline-mq/trunkline/clients/cli/target"
	"github.com/trunkline-mq/trunkline/clients/cli/topiccopy"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/words"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
	"github.com/trunkline-mq/trunkline/protocol/topicsetting"
)

func (a *app) topicCommand() *cobra.Command {
	topic := a.group("topic", "Create, list, show, change, copy, trim, compact and delete topics")
	var config trunkline.TopicConfig
	var settings []string
	var store string
	var replicas int
	create := &cobra.Command{
		Use:   "create NAME [--partitions N] [--replicas N] [--storage NAME] [--set key=value]…",
		Short: "Create a topic",
		Long:  "Create a topic. --set accepts these settings:\n\n" + topicsetting.Help(100),
		Args:  onlyName,
		PreRunE: func(cmd *cobra.Command, _ []string) (err error) {
			if cmd.Flags().Changed("partitions") && config.Partitions < 1 {
				return fmt.Errorf("--partitions %d is less than 1", config.Partitions)
			}
			if cmd.Flags().Changed("storage") {
				settings = append(settings, "storage="+store)
			}
			if settings, err = addReplicas(cmd, settings, replicas); err != nil {
				return err
			}
			config.Settings, err = readSettings(settings)
			return err
		},
		RunE: a.connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
			return a.createTopic(ctx, c, args[0], config)
		}),
	}
	create.Flags().IntVar(&config.Partitions, "partitions", 0, "number of partitions, `N`; default is the server's")
	create.Flags().IntVar(&replicas, "replicas", 0, "`N` copies of each partition; default is 3 with three or more brokers, otherwise 1")
	create.Flags().StringVar(&store, "storage", "", "the store `NAME`: filelog, memory or archive; cannot be changed later; default is filelog")
	create.Flags().StringArrayVar(&settings, "set", nil, "a setting, `key=value`, as listed above; may repeat")
	completeSetFlag(create, true)
	create.DisableFlagsInUseLine = true
	topic.AddCommand(create, a.alterCommand(), a.trimCommand(), a.compactCommand(), a.removeCommand(), a.offsetsCommand(), a.copyCommand(), &cobra.Command{
		Use: "ls", Short: "List topics", Args: argCount(0, 0), RunE: a.connected(a.listTopics),
	}, &cobra.Command{
		Use: "info NAME", Short: "Show a topic and its partitions", Args: argCount(1, 1), RunE: a.connected(a.describeTopic),
		ValidArgsFunction: a.completeTopics, SuggestFor: []string{"describe", "show"},
	})
	return topic
}

// destroyFlags are the flags of destructive commands.
type destroyFlags struct{ dryRun, yes bool }

const asksHelp = "It asks for confirmation on\n" +
	"a terminal, but not in a script or pipe. --dry-run shows the effect."

func (f *destroyFlags) declare(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false, "show the effect without changing anything")
	cmd.Flags().BoolVar(&f.yes, "yes", false, "do not ask")
	cmd.DisableFlagsInUseLine = true
}

func (a *app) trimCommand() *cobra.Command {
	var f destroyFlags
	cmd := &cobra.Command{
		Use: "trim TOPIC/PARTITION@POSITION [--dry-run] [--yes]", Short: "Delete the records of a partition before a position", Args: argCount(1, 1),
		ValidArgsFunction: a.completeTopics,
	}
	f.declare(cmd)
	cmd.Long = "Delete the records of a partition before a position, permanently. " + asksHelp
	var addr address.Address
	cmd.PreRunE = func(_ *cobra.Command, args []string) (err error) {
		if addr, err = checkAddress(args[0], (*address.Address).ForRead); err != nil {
			return err
		}
		if addr.Partition == partition.None || addr.Position.Kind == address.None {
			return usage("%q lacks a partition or a position; write TOPIC/PARTITION@POSITION, such as orders/0@100", args[0])
		}
		return nil
	}
	cmd.RunE = a.connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
		return a.trimTopic(ctx, c, addr, f)
	})
	return cmd
}

func (a *app) copyCommand() *cobra.Command {
	var to, toContext string
	cmd := &cobra.Command{
		Use: "copy SRC DST [--to URL | --to-context NAME]", Short: "Copy a topic to a new name, or to another server", DisableFlagsInUseLine: true,
		Long: "Create the topic DST with the settings and partitions of SRC, and copy the existing records in order, with key,\n" +
			"headers, timestamp and value. With --to, DST is on another server. Offsets begin at 0 and have no gaps.\n" +
			"In another cluster, DST has that cluster's defaults for replicas and min.insync; to choose them, create DST first.\n" +
			"The other server gets the login of its URL, or else that of the flags and variables. A context has its own.\n" +
			"\n" +
			"DST must be empty or not exist, and nobody may publish to it meanwhile. If a server restarts, the copy waits for up\n" +
			"to two minutes; no record is lost or duplicated. An interrupted copy cannot be resumed: delete DST and copy again.",
		Example: "  trunkline topic copy orders orders-2026\n  trunkline topic copy orders orders -s old:8765 --to new:8765",
		Args:    argCount(2, 2), ValidArgsFunction: a.completeTopics,
	}
	cmd.Flags().StringVar(&to, "to", "", "`URL` of the server for DST; default is the server of SRC")
	cmd.Flags().StringVar(&toContext, "to-context", "", "`NAME` of the context for DST")
	_ = cmd.RegisterFlagCompletionFunc("to-context", func(cmd *cobra.Command, _ []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		return a.completeContexts(cmd, nil, begun)
	}) // it fails only for a flag that does not exist
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		if to != "" && toContext != "" {
			return usage("--to and --to-context both name a server; leave one of them out")
		}
		if to+toContext == "" && args[0] == args[1] {
			return usage("%s cannot be copied to itself; choose another name, or another server with --to", args[0])
		}
		for _, name := range args {
			if err := address.ValidTopic(name); err != nil {
				return &usageError{err}
			}
		}
		return nil
	}
	cmd.RunE = a.dialled(func(ctx context.Context, c *trunkline.Client, args []string) error {
		there := c
		if to+toContext != "" {
			other, err := a.server.Second(to, toContext, a.env, a.prompt(ctx))
			if err != nil {
				return &usageError{err}
			}
			if there, err = dial(ctx, other); err != nil {
				return fmt.Errorf("server of %s: %w", args[1], err)
			}
			defer there.Close()
		}
		return a.copyTopic(ctx, &topiccopy.Copy{From: c, To: there, Source: args[0], Destination: args[1]}, (&target.Flags{Server: to, Context: toContext}).Text())
	})
	return cmd
}

func (a *app) copyTopic(ctx context.Context, c *topiccopy.Copy, server string) error {
	var f benchFlags // for its progress bar
	end := func() {}
	c.Begun = func(records int64) {
		if f.Count = int(records); records > 0 {
			end = a.progress(&f)
		}
	}
	c.Progress = func(records int64) {
		if f.Progress != nil {
			f.Progress(int(records))
		}
	}
	r, err := c.Run(ctx)
	end()
	if _, incomplete := errors.AsType[*topiccopy.IncompleteError](err); incomplete {
		a.warn(fmt.Errorf("topic %s is incomplete, with %d records copied; delete it with trunkline topic rm %s%s, and copy again", c.Destination, r.Records, c.Destination, server))
	}
	if err != nil {
		return err
	}
	if a.json {
		return a.printJSON(r)
	}
	_, err = fmt.Fprintf(a.out, "copied %s to %s; partitions: %d, records: %d, %s in %.2f s\n", r.Source, r.Destination, r.Partitions, r.Records, humanize.IBytes(uint64(r.Bytes)), r.Seconds)
	return err
}

func (a *app) offsetsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "offsets TOPIC[/PARTITION][@POSITION]", Short: "Print the offsets for a time or another position",
		Long: "Print the offset for a position in each partition, and the time of the record there. For a time it is the first\n" +
			"record that is not older. Without a position it is the end of the log.",
		Example: "  trunkline topic offsets orders@2026-12-01\n  trunkline topic offsets orders/0@1h",
		Args:    argCount(1, 1), ValidArgsFunction: a.completeTopics, SuggestFor: []string{"offset"},
	}
	var addr address.Address
	cmd.PreRunE = func(_ *cobra.Command, args []string) (err error) {
		if addr, err = checkAddress(args[0], (*address.Address).ForRead); err == nil {
			err = checkStored(&addr)
		}
		return err
	}
	cmd.RunE = a.connected(func(ctx context.Context, c *trunkline.Client, _ []string) error { return a.showOffsets(ctx, c, addr) })
	return cmd
}

// offsetsJSON is the protocol's answer to OFFSETS.
type offsetsJSON struct {
	Topic      string                      `json:"topic"`
	Partitions []trunkline.PartitionOffset `json:"partitions"`
}

func (a *app) showOffsets(ctx context.Context, c *trunkline.Client, addr address.Address) error {
	list, err := c.Offsets(ctx, addr.String())
	if err != nil {
		return err
	}
	for _, at := range list {
		if at.Error != "" && err == nil {
			err = &trunkline.ServerError{Code: at.Error, Text: fmt.Sprintf("%s/%d%s stands for no offset: the partition has the offsets %d to %d",
				addr.Topic, at.Partition, addr.Position, at.LogStart, at.HighWatermark)}
		}
	}
	if a.json {
		return errors.Join(a.printJSON(offsetsJSON{string(addr.Topic), list}), err)
	}
	w := a.table()
	w.row("PARTITION", "OFFSET", "TIME OF ITS RECORD", "LOG START", "HIGH WATERMARK")
	number := func(o trunkline.Offset) string { return strconv.FormatInt(int64(o), 10) }
	for _, at := range list {
		offset, when := number(at.Offset), "none"
		if at.Error != "" {
			offset = string(at.Error)
		}
		if at.Timestamp != nil {
			when = timestamp.Milli(at.Timestamp.UnixMilli()).String()
		}
		w.row(strconv.Itoa(int(at.Partition)), offset, when, number(at.LogStart), number(at.HighWatermark))
	}
	return errors.Join(w.flush(), err)
}

func (a *app) removeCommand() *cobra.Command {
	var f destroyFlags
	cmd := &cobra.Command{
		Use: "rm NAME [--dry-run] [--yes]", Short: "Delete a topic and its records", Args: argCount(1, 1), ValidArgsFunction: a.completeTopics,
		SuggestFor: []string{"delete", "remove"},
	}
	f.declare(cmd)
	cmd.Long = "Delete a topic and its records, permanently. " + asksHelp
	cmd.RunE = a.connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
		return a.deleteTopic(ctx, c, args[0], f)
	})
	return cmd
}

// lossJSON is the output of --dry-run --json.
type lossJSON struct {
	DryRun   bool   `json:"dry_run"`
	Topic    string `json:"topic"`
	LogStart string `json:"log_start,omitempty"` // the first record that would be left
	Records  int64  `json:"records"`
	Bytes    *int64 `json:"bytes,omitempty"`
}

func (a *app) alterCommand() *cobra.Command {
	var list []string
	var settings map[string]string
	var partitions, replicas int
	alter := &cobra.Command{
		Use:               "alter NAME [--partitions N] [--replicas N] [--set key=value]…",
		Short:             "Change settings, or add partitions or replicas",
		Args:              onlyName,
		ValidArgsFunction: a.completeTopics,
		PreRunE: func(cmd *cobra.Command, _ []string) (err error) {
			if cmd.Flags().Changed("partitions") {
				list = append(list, "partitions="+strconv.Itoa(partitions))
			}
			if list, err = addReplicas(cmd, list, replicas); err != nil {
				return err
			}
			if len(list) == 0 {
				return usage("name what to change with --set key=value or --partitions N")
			}
			settings, err = readSettings(list)
			return err
		},
		RunE: a.connected(func(ctx context.Context, c *trunkline.Client, args []string) error {
			if err := c.AlterTopic(ctx, args[0], settings); err != nil {
				return err
			}
			if args[0] == clustercmd.GroupsTopic { // TOPIC INFO does not describe it
				return a.printGroupsMinInSync(settings["min.insync"])
			}
			return a.describeTopic(ctx, c, args)
		}),
	}
	alter.Flags().IntVar(&partitions, "partitions", 0, "grow the topic to `N` partitions")
	alter.Flags().IntVar(&replicas, "replicas", 0, "grow the topic to `N` copies of each partition")
	alter.Flags().StringArrayVar(&list, "set", nil, "a setting, `key=value`; may repeat")
	completeSetFlag(alter, false)
	alter.DisableFlagsInUseLine = true
	return alter
}

func (a *app) printGroupsMinInSync(value string) error {
	if a.json {
		n, _ := strconv.Atoi(value) // the server has accepted it
		return a.printJSON(map[string]any{"name": clustercmd.GroupsTopic, "settings": map[string]int{"min.insync": n}})
	}
	_, err := fmt.Fprintf(a.out, "%s has min.insync=%s\n", clustercmd.GroupsTopic, value)
	return err
}

// addReplicas appends the value of --replicas to settings, if the flag was given.
func addReplicas(cmd *cobra.Command, settings []string, replicas int) ([]string, error) {
	switch {
	case !cmd.Flags().Changed("replicas"):
		return settings, nil
	case replicas < 1:
		return nil, fmt.Errorf("--replicas %d is less than 1", replicas)
	}
	return append(settings, "replicas="+strconv.Itoa(replicas)), nil
}

// completeSetFlag completes the key of --set. If fixed is false, it leaves out the settings that cannot be changed.
func completeSetFlag(cmd *cobra.Command, fixed bool) {
	_ = cmd.RegisterFlagCompletionFunc("set", func(_ *cobra.Command, _ []string, begun string) (keys []cobra.Completion, _ cobra.ShellCompDirective) {
		for _, s := range topicsetting.All() {
			if strings.HasPrefix(s.Key, begun) && (fixed || !s.Fixed) {
				keys = append(keys, cobra.CompletionWithDesc(s.Key+"=", s.Effect))
			}
		}
		return keys, cobra.ShellCompDirectiveNoSpace | cobra.ShellCompDirectiveNoFileComp
	}) // it fails only for a flag that does not exist
}

func (a *app) trimTopic(ctx context.Context, c *trunkline.Client, addr address.Address, f destroyFlags) error {
	if f.dryRun {
		return a.dryTrim(ctx, c, addr)
	}
	if err := a.confirm(ctx, f.yes, fmt.Sprintf("Remove the records below %s for good?", addr)); err != nil {
		return err
	}
	start, err := c.TrimTopic(ctx, addr.String())
	if err != nil {
		return err
	}
	if a.json {
		return a.printJSON(map[string]string{"log_start": start})
	}
	_, err = fmt.Fprintf(a.out, "%s is the first record now\n", start)
	return err
}

// dryTrim finds out where a trim would end.
func (a *app) dryTrim(ctx context.Context, c *trunkline.Client, addr address.Address) error {
	topic, err := c.TopicInfo(ctx, string(addr.Topic))
	if err != nil {
		return err
	}
	part, err := partitionOf(topic, addr.Partition)
	if err != nil {
		return err
	}
	start, err := resolve(ctx, c, addr, part)
	if err != nil {
		return err
	}
	loss := lossJSON{DryRun: true, Topic: topic.Name, LogStart: fmt.Sprintf("%s/%d@%d", topic.Name, addr.Partition, start), Records: int64(start - part.Start)}
	if a.json {
		return a.printJSON(loss)
	}
	_, err = fmt.Fprintf(a.out, "%s would be the first record; records that would be lost: %d\n", loss.LogStart, loss.Records)
	return err
}

// partitionOf finds a partition that is there, with its log.
func partitionOf(topic *trunkline.Topic, id partition.ID) (*trunkline.Partition, error) {
	if id < 0 || int(id) >= len(topic.Partitions) {
		return nil, &trunkline.ServerError{Code: errcode.UnknownPartition,
			Text: fmt.Sprintf("topic %s has the partitions 0 to %d, not %d; name one of these", topic.Name, len(topic.Partitions)-1, id)}
	}
	part := &topic.Partitions[id]
	if part.Log == nil {
		return nil, fmt.Errorf("%s/%d: %w", topic.Name, part.Partition, &trunkline.ServerError{Code: part.Error, Text: "the partition is not there now; try again"})
	}
	return part, nil
}

// resolve turns a position into an offset: that of the first record from there on, or the end.
func resolve(ctx context.Context, c *trunkline.Client, addr address.Address, part *trunkline.Partition) (trunkline.Offset, error) {
	reading, err := c.Get(ctx, addr.String(), 1)
	if err != nil {
		return 0, err
	}
	defer reading.Close()
	for r, err := range reading.Messages(ctx) {
		if err != nil {
			return 0, err
		}
		return r.Offset, nil
	}
	return part.HighWatermark, nil
}

// onlyName accepts exactly one argument, the name of a topic or group. Any further argument is probably a setting
// without its flag.
func onlyName(cmd *cobra.Command, args []string) error {
	var meant []string
	for _, arg := range args {
		if strings.Contains(arg, "=") { // no name has one
			meant = append(meant, "--set "+arg)
		}
	}
	if len(meant) > 0 {
		return usage("a setting needs --set; write %s", strings.Join(meant, " "))
	}
	return argCount(1, 1)(cmd, args)
}

func readSettings(list []string) (map[string]string, error) {
	settings := make(map[string]string)
	for _, s := range list {
		key, value, ok := strings.Cut(s, "=")
		if !ok || key == "" || value == "" {
			return nil, fmt.Errorf("--set %q is not key=value", s)
		}
		if _, twice := settings[key]; twice {
			return nil, fmt.Errorf("--set names %s twice", key)
		}
		settings[key] = value
	}
	return settings, nil
}

func (a *app) createTopic(ctx context.Context, c *trunkline.Client, name string, config trunkline.TopicConfig) error {
	if err := c.CreateTopic(ctx, name, config); err != nil {
		return err
	}
	t, err := c.TopicInfo(ctx, name)
	if err != nil {
		return err
	}
	if a.json {
		return a.printJSON(t)
	}
	_, err = fmt.Fprintf(a.out, "created %s, partitions: %d\n", t.Name, len(t.Partitions))
	return err
}

func (a *app) listTopics(ctx context.Context, c *trunkline.Client, _ []string) error {
	topics, err := c.Topics(ctx)
	if err != nil {
		return err
	}
	if a.json {
		return a.printJSON(map[string][]trunkline.Topic{"topics": append([]trunkline.Topic{}, topics...)})
	}
	w := a.table()
	head := []string{"TOPIC", "PARTITIONS", "RECORDS", "SIZE"}
	replicated := slices.ContainsFunc(topics, func(t trunkline.Topic) bool { return countReplicas(&t) > 1 })
	if replicated {
		head = append(head, "REPLICAS")
	}
	offline := slices.ContainsFunc(topics, func(t trunkline.Topic) bool { return countOffline(&t) > 0 })
	if offline {
		head = append(head, "OFFLINE PARTITIONS")
	}
	w.row(head...)
	for _, t := range topics {
		if t.Error != "" {
			w.row(t.Name, string(t.Error))
			continue
		}
		if !slices.ContainsFunc(t.Partitions, func(p trunkline.Partition) bool { return p.Log != nil || p.Error != "" }) { // an older server's
			w.row(t.Name, strconv.Itoa(len(t.Partitions)))
			continue
		}
		records, size := held(&t)
		row := []string{t.Name, strconv.Itoa(len(t.Partitions)), humanize.Comma(records), humanize.IBytes(uint64(size))}
		if replicated {
			row = append(row, strconv.Itoa(countReplicas(&t)))
		}
		if offline { // the numbers of records and bytes in them can be old
			row = append(row, strconv.Itoa(countOffline(&t)))
		}
		w.row(row...)
	}
	return w.flush()
}

func countReplicas(t *trunkline.Topic) (n int) {
	for i := range t.Partitions {
		n = max(n, len(t.Partitions[i].Replicas))
	}
	return n
}

func countOffline(t *trunkline.Topic) (n int) {
	for i := range t.Partitions {
		if isOffline(&t.Partitions[i]) {
			n++
		}
	}
	return n
}

// showSetting writes a setting as people read it, and as --set takes it.
func showSetting(key string, value any) string {
	n, ok := value.(json.Number)
	if size, err := n.Int64(); ok && err == nil && size >= 0 && strings.HasSuffix(key, ".bytes") {
		return address.FormatBytes(size)
	}
	if text := fmt.Sprint(value); text != "-1" {
		return text
	}
	return "-1 (no bound)"
}

// held is how many records a topic holds, and how many bytes, as far as its partitions say so.
func held(t *trunkline.Topic) (records, size int64) {
	for _, p := range t.Partitions {
		if p.Log != nil {
			records += int64(p.HighWatermark - p.Start)
			size += p.Bytes
		}
	}
	return records, size
}

func (a *app) describeTopic(ctx context.Context, c *trunkline.Client, args []string) error {
	t, err := c.TopicInfo(ctx, args[0])
	if err != nil {
		return err
	}
	if a.json {
		return a.printJSON(t)
	}
	fmt.Fprintf(a.out, "topic %s, id %s\n", t.Name, t.ID)
	settings := a.table()
	for _, key := range slices.Sorted(maps.Keys(t.Settings)) {
		settings.row("  "+key, showSetting(key, t.Settings[key]))
	}
	if len(t.Ignored) > 0 {
		settings.row("  ignored", strings.Join(t.Ignored, ", "))
	}
	if err := settings.flush(); err != nil {
		return err
	}
	w := tabwriter.NewWriter(a.out, 0, 0, 2, ' ', tabwriter.AlignRight)
	head, replicated := "LEADER", countReplicas(t) > 1
	if replicated {
		head += "\tEPOCH\tREPLICAS\tIN SYNC"
	}
	tail := ""
	if slices.ContainsFunc(t.Partitions, func(p trunkline.Partition) bool { return p.Cleaning != nil }) {
		tail = "DIRTY BYTES\tCLEANER\t"
	}
	fmt.Fprintln(w, "PARTITION\t"+head+"\tLOG START\tHIGH WATERMARK\tLOG END\tBYTES\tSEGMENTS\t"+tail)
	for _, p := range t.Partitions {
		brokers := words.Brokers([]int32{p.Leader})
		if replicated {
			brokers += fmt.Sprintf("\t%d\t%s\t%s", p.Epoch, words.Brokers(p.Replicas), words.Brokers(p.ISR))
		}
		if p.Log == nil || p.Error != "" { // the extent of a partition that is offline can be old
			fmt.Fprintf(w, "%d\t%s\t%s\t\t\t\t\t\n", p.Partition, brokers, p.Error)
			continue
		}
		fmt.Fprintf(w, "%d\t%s\t%d\t%d\t%d\t%d\t%d\t", p.Partition, brokers, p.Start, p.HighWatermark, p.End, p.Bytes, p.Segments)
		if p.Cleaning != nil {
			fmt.Fprintf(w, "%d\t%s\t", p.Cleaning.DirtyBytes, p.Cleaning.State)
		}
		fmt.Fprintln(w)
	}
	err = w.Flush()
	if failure := cleaningFailure(t); failure != nil {
		a.note("%v", failure)
	}
	for _, note := range clustercmd.ReplicaNotes(ctx, c, t) {
		a.note("%s", note)
	}
	return err
}

func (a *app) deleteTopic(ctx context.Context, c *trunkline.Client, name string, f destroyFlags) error {
	if f.dryRun {
		return a.dryDelete(ctx, c, name)
	}
	if err := a.confirm(ctx, f.yes, "Delete the topic "+name+" and all its records?"); err != nil {
		return err
	}
	if err := c.DeleteTopic(ctx, name); err != nil {
		return err
	}
	if a.json {
		return a.printJSON(trunkline.Topic{Name: name})
	}
	_, err := fmt.Fprintf(a.out, "deleted %s\n", name)
	return err
}

// dryDelete prints the content of a topic without deleting it.
func (a *app) dryDelete(ctx context.Context, c *trunkline.Client, name string) error {
	t, err := c.TopicInfo(ctx, name)
	if err != nil {
		return err
	}
	records, bytes := held(t)
	loss := lossJSON{DryRun: true, Topic: name, Records: records, Bytes: &bytes}
	if a.json {
		return a.printJSON(loss)
	}
	_, err = fmt.Fprintf(a.out, "%s would be deleted; partitions: %d, records that would be lost: %d, %s\n",
		name, len(t.Partitions), loss.Records, humanize.IBytes(uint64(bytes)))
	return err
}
