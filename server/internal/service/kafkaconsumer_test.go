package service

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestMembersShowOnlyPermittedTopicsAndLeaveWithTheirPermission(t *testing.T) {
	f := withTopics(t, "secret")
	ctx := t.Context()
	join := func(c *Client) *errcode.Error {
		r := Heartbeat{}
		r.Member = "m"
		r.Profile.Names = []string{"secret"}
		return errorOf(c.ConsumerHeartbeat(ctx, "g", r))
	}
	expectCode(t, "hidden topic", join(f.allow("consume group:g")), errcode.NotAllowed)
	f.must(join(f.allow("all")))
	for user, want := range map[string]bool{"alice": false, "bob": true} {
		f.allow("consume group:g")
		d, err := f.svc.NewClient(user, nil).DescribeConsumerGroup(ctx, "g")
		f.must(err)
		expect(t, user+" sees the topic", strings.Contains(fmt.Sprint(d), "secret"), want)
	}
	f.allow("")
	d, _ := f.local.DescribeConsumerGroup(ctx, "g")
	expect(t, "members after the revocation", len(d.Members), 0)
}
