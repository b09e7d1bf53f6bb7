package command

import (
	"cmp"
	"fmt"
	"net/url"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

const pageUsage = "<bucket> [prefix=TEXT] [after=NAME] [limit=N]"

func (c subcommand) parseBucket() (request.Admin, *errcode.Error) {
	switch c.word {
	case "LIST":
		return request.ListBuckets{}, c.noArgs()
	case "KEYS":
		page, err := c.bucketPage()
		return request.ListKeys{BucketPage: page}, err
	case "FILES":
		page, err := c.bucketPage()
		return request.ListFiles{BucketPage: page}, err
	case "HISTORY":
		args, err := c.bucketArgs("<bucket> <key>")
		return request.KeyHistory{Bucket: args["<bucket>"], Key: args["<key>"]}, err
	case "GET":
		args, err := c.bucketArgs("<bucket> <key> [revision=N]")
		revision, badNumber := args.number("revision")
		return request.GetKey{Bucket: args["<bucket>"], Key: args["<key>"], Revision: revision}, cmp.Or(err, badNumber)
	case "READ":
		args, err := c.bucketArgs("<bucket> <file> [from=N]")
		from, badNumber := args.number("from")
		return request.ReadFile{Bucket: args["<bucket>"], Name: args["<file>"], From: from}, cmp.Or(err, badNumber)
	}
	return nil, c.unknown()
}

func (c subcommand) bucketPage() (request.BucketPage, *errcode.Error) {
	args, err := c.bucketArgs(pageUsage)
	limit, badNumber := args.number("limit")
	return request.BucketPage{Bucket: args["<bucket>"], Prefix: args["prefix"], After: args["after"], Limit: int(limit)}, cmp.Or(err, badNumber)
}

// namedArgs has arguments by their names in a usage.
type namedArgs map[string]string

// bucketArgs reads the arguments of a usage. They may have escapes as in a URL, because files have any name.
func (c subcommand) bucketArgs(usage string) (namedArgs, *errcode.Error) {
	required := strings.Fields(usage)[:strings.Count(usage, "<")]
	if len(c.args) < len(required) {
		return nil, c.miscounted(usage)
	}
	all := namedArgs{}
	for i, arg := range c.args {
		name, value, isOption := strings.Cut(arg, "=")
		if i < len(required) {
			name = required[i]
			value = arg
		} else if !isOption || !strings.Contains(usage, "["+name+"=") {
			return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("%s has no option %q", c, errcode.Clip(arg)), fmt.Sprintf("use %s %s", c, usage))
		}
		text, err := url.PathUnescape(value)
		if err != nil {
			return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("%q has a wrong escape", errcode.Clip(arg)), "write %20 for a space and %25 for %")
		}
		all[name] = text
	}
	return all, nil
}

func (a namedArgs) number(name string) (int64, *errcode.Error) {
	return request.ParseOptionalNumber(name, a[name])
}
