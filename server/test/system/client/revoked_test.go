package client

import (
	"context"
	"errors"
	"iter"
	"strings"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// lastError returns the error with which an iteration ends.
func lastError[T any](records iter.Seq2[T, error]) (last error) {
	for _, err := range records {
		last = err
	}
	return last
}

func TestReadersEndWhenTheirPermissionIsRevoked(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	logIn := func(user string) *trunkline.Client {
		c, err := trunkline.Dial(ctx, user+":s3cret@"+s.Client)
		check(err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	_, _, err := logIn("root").AddUser(ctx, "root", trunkline.UserAdmin(true), trunkline.UserPassword("s3cret"))
	check(err)
	root := logIn("root")
	_, _, err = root.AddUser(ctx, "al", trunkline.UserPassword("s3cret"))
	rule := func(resource string) trunkline.Rule {
		return trunkline.Rule{User: "al", Action: "consume", Resource: resource}
	}
	check(err, root.CreateTopic(ctx, "t.a", trunkline.TopicConfig{}), root.CreateTopic(ctx, "t.b", trunkline.TopicConfig{}),
		root.CreateGroup(ctx, "t.a:q", map[string]string{"share": "records", "ack": "explicit"}),
		root.AddRule(ctx, rule("topic:t.a")), root.AddRule(ctx, rule("topic:t.b")), root.AddRule(ctx, rule("group:>")))

	c := logIn("al")
	single, err := c.Subscribe(ctx, "t.a")
	check(err)
	pattern, err := c.Subscribe(ctx, "t.*")
	check(err)
	group, err := c.NewGroupConsumer(ctx, "g", []string{"t.a"})
	check(err)
	queue, err := c.NewQueueConsumer(ctx, "t.a:q")
	check(err, root.DeleteRule(ctx, rule("topic:t.a")))

	p, err := c.NewProducer()
	check(err)
	_, produced := p.ProduceSync(ctx, "t.a", &trunkline.Message{})
	_, consumed := c.NewConsumer(ctx, []string{"t.a"})
	for name, err := range map[string]error{
		"subscription": lastError(single.Messages(ctx)), "group": lastError(group.Records(ctx)),
		"queue": lastError(queue.Records(ctx)), "consumer": consumed, "producer": produced,
	} {
		want := "consume on topic:t.a"
		if name == "producer" {
			want = "produce on topic:t.a"
		}
		if !errors.Is(err, trunkline.ErrNotAllowed) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", name, err)
		}
	}

	p, err = root.NewProducer()
	check(err)
	_, err = p.ProduceSync(ctx, "t.b", &trunkline.Message{Value: []byte("x")})
	check(err)
	var last error
	for record, err := range pattern.Messages(ctx) { // it continues with the other topic
		if last = err; err == nil && record.Topic == "t.b" {
			check(root.DeleteRule(ctx, rule("topic:t.b")))
		}
	}
	if !errors.Is(last, trunkline.ErrNotAllowed) || !strings.Contains(last.Error(), "on topic:t.*") {
		t.Errorf("subscription to a pattern: %v", last)
	}
}
