// Package bucketcmd contains the commands that show the keys and files in buckets, and that change keys.
package bucketcmd

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/shell"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

type commands struct {
	shell    *shell.Shell
	prefix   string
	revision uint64
	output   string
	yes      bool
}

type action = func(context.Context, *trunkline.Client, []string) error

// Command returns trunkline bucket with its subcommands.
func Command(sh *shell.Shell) *cobra.Command {
	cs := &commands{shell: sh}
	cmd := shell.Parent("bucket", "Read and change key-value stores, and read JetStream object stores")
	cmd.Long = "Read the key-value stores and JetStream object stores (buckets) that NATS clients have created. To read a bucket, you\n" +
		"need the consume permission on its topic. To put or delete a key, you need produce on the subject $KV.BUCKET.KEY."
	cmd.SuggestFor = []string{"kv", "object", "obj"}
	add := func(use, short, kind string, args int, do action) *cobra.Command {
		sub := &cobra.Command{
			Use: use, Short: short, Args: shell.ArgCount(args, args),
			RunE: sh.Connected(withAdvice(do)), ValidArgsFunction: cs.complete(kind, args),
		}
		cmd.AddCommand(sub)
		return sub
	}
	add("ls", "List buckets", "", 0, cs.list)
	add("keys BUCKET", "List keys with a preview of their values", answer.BucketKeys, 1, cs.keys).
		Flags().StringVar(&cs.prefix, "prefix", "", "list only the keys that begin with `TEXT`")
	add("get BUCKET KEY", "Print the value of a key", answer.BucketKeys, 2, cs.get).
		Flags().Uint64Var(&cs.revision, "revision", 0, "print the revision `N` (default: the current value)")
	put := add("put BUCKET KEY [VALUE]", "Set the value of a key", answer.BucketKeys, 2, cs.put)
	put.Args = shell.ArgCount(2, 3)
	put.Long = "Set the value of a key in an existing key-value store. Without VALUE, the value is all of standard input."
	put.Example = "  trunkline bucket put config colour green\n  trunkline bucket put config logo < logo.png"
	rm := add("rm BUCKET KEY", "Delete a key", answer.BucketKeys, 2, cs.remove)
	rm.Long = "Delete a key. The deletion is a new revision in the key's history. The command asks for confirmation on a terminal,\n" +
		"but not in a script or pipe. It fails if the key does not exist."
	rm.SuggestFor = []string{"del", "delete", "remove"}
	rm.Flags().BoolVar(&cs.yes, "yes", false, "do not ask for confirmation")
	add("history BUCKET KEY", "List the revisions of a key, the oldest first", answer.BucketKeys, 2, cs.history)
	add("files BUCKET", "List the files of an object store", answer.BucketFiles, 1, cs.files).
		Flags().StringVar(&cs.prefix, "prefix", "", "list only the files that begin with `TEXT`")
	add("download BUCKET NAME", "Print or save a file, and check its digest", answer.BucketFiles, 2, cs.download).
		Flags().StringVarP(&cs.output, "output", "o", "", "save it as the new file `FILE`")
	return cmd
}

// withAdvice replaces the advice about a missing topic by that for a bucket.
func withAdvice(do action) action {
	const advice = "trunkline bucket ls shows the buckets and their kinds"
	return func(ctx context.Context, c *trunkline.Client, args []string) error {
		err := do(ctx, c, args)
		if refusal, ok := errors.AsType[*trunkline.ServerError](err); ok && refusal.Code == errcode.UnknownTopic {
			return errcode.New(refusal.Code, refusal.What(), advice)
		}
		if refusal, ok := errors.AsType[*errcode.Error](err); ok && refusal.Code == errcode.UnknownTopic {
			return errcode.New(refusal.Code, refusal.What, advice)
		}
		return err
	}
}

// complete completes a bucket of a kind, and then a name in it.
func (cs *commands) complete(kind string, argsMax int) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
		if len(args) >= argsMax {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return cs.shell.CompleteNames(cmd, func(ctx context.Context, c *trunkline.Client) (names []string, _ error) {
			switch {
			case len(args) == 0:
				all, err := c.Buckets(ctx)
				for _, b := range all {
					if b.Kind == kind {
						names = append(names, b.Name)
					}
				}
				return names, err
			case kind == answer.BucketKeys:
				all, _, err := c.BucketKeys(ctx, args[0], begun, "")
				for _, e := range all {
					names = append(names, e.Key)
				}
				return names, err
			}
			all, _, err := c.BucketFiles(ctx, args[0], begun, "")
			for _, f := range all {
				names = append(names, f.Name)
			}
			return names, err
		}, begun)
	}
}

func (cs *commands) list(ctx context.Context, c *trunkline.Client, _ []string) error {
	all, err := c.Buckets(ctx)
	if err != nil {
		return err
	}
	if cs.shell.JSON {
		return cs.shell.PrintJSON(answer.Buckets{Buckets: all})
	}
	table := cs.shell.Table()
	table.Row("BUCKET", "HOLDS", "TOPIC")
	for _, b := range all {
		table.Row(b.Name, b.Kind, b.Topic)
	}
	return table.Flush()
}

// allPages joins the pages of a list.
func allPages[T any](ctx context.Context, bucket, prefix string,
	page func(ctx context.Context, bucket, prefix, after string) ([]T, string, error)) ([]T, error) {
	all := []T{}
	for after := ""; ; {
		some, next, err := page(ctx, bucket, prefix, after)
		all = append(all, some...)
		if err != nil || next == "" {
			return all, err
		}
		if next <= after {
			return nil, fmt.Errorf("the list of bucket %s does not continue after %q", bucket, after)
		}
		after = next
	}
}

// cell quotes a text that would break a table, or control the terminal.
func cell(text string) string {
	if !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
		return strconv.Quote(text)
	}
	return text
}
