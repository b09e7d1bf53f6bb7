package web

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// Command carries out an administrative command of the text protocol. Changes of users and rules take this way, so that
// they have one parser, and the audit log gets no password.
func (g *Gate) Command(ctx context.Context, client *service.Client, verb line.Verb, words ...string) (any, *errcode.Error) {
	if err := g.Service.CheckWords(words...); err != nil {
		return nil, err
	}
	cmd := line.Command{Verb: verb}
	for _, word := range words {
		cmd.Args = append(cmd.Args, []byte(word))
	}
	r, err := command.ParseAdmin(&cmd)
	if err != nil {
		return nil, err
	}
	return client.Administer(ctx, service.Call{Request: r, Text: command.Redacted(&cmd)})
}
