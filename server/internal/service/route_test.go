package service

import (
	"cmp"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

func TestCachedPermissionsEndWhenRulesChange(t *testing.T) {
	f := withTopics(t, "t", "rec subjects=s.*")
	ack := []byte("$JS.ACK.t.q.1.1.1.1.0")
	for name, call := range map[string]func(*Client) *errcode.Error{
		"topic":            func(c *Client) *errcode.Error { return f.tryPublish(c, "t", "").Err },
		"recorded subject": func(c *Client) *errcode.Error { return f.tryPublish(c, "s.a", "").Err },
		"live subject":     func(c *Client) *errcode.Error { return errorOf(c.Resolve([]byte("live.a"))) },
		"reply subject":    func(c *Client) *errcode.Error { return c.AuthorizeReply([]byte("r.1")) },
		"acknowledgement":  func(c *Client) *errcode.Error { return cmp.Or(errorOf(c.ResolveAPI(ack)), c.AuthorizeAck(ack)) },
	} {
		c := f.allow("all")
		expectCode(t, name, call(c), "")
		f.allow("")
		expectCode(t, name+" after the change", call(c), errcode.NotAllowed)
		c = f.svc.NewClient("bob", nil)
		f.must(call(c))
		c.SetLogin(gate.Trusted("alice", ""))
		expectCode(t, name+" after another login", call(c), errcode.NotAllowed)
	}
}

func TestCachedRouteCoversNoOtherSubject(t *testing.T) {
	f := withTopics(t, "rec subjects=s.*")
	c := f.allow("produce topic:s.a")
	f.must(f.tryPublish(c, "s.a", "").Err)
	f.must(c.AuthorizeReply([]byte("s.a")))
	for _, subject := range []string{"s.b", "rec"} {
		expectCode(t, subject, errorOf(c.Resolve([]byte(subject))), errcode.NotAllowed)
		expectCode(t, "reply to "+subject, c.AuthorizeReply([]byte(subject)), errcode.NotAllowed)
	}
}

func TestAuthorizeReplyChecksEveryMeaningOfTheSubject(t *testing.T) {
	f := withoutTopics(t)
	c := f.allow("produce topic:r.*, deny produce topic:r.no")
	for _, row := range []struct {
		reply   string
		allowed bool
	}{
		{"_INBOX.a.1", true}, {"r.1", true}, {"r.no", false}, {"r.no/0", false}, {"r.no#k", false}, {"q.1", false}, {"r", false},
	} {
		expect(t, row.reply, c.AuthorizeReply([]byte(row.reply)) == nil, row.allowed)
	}
	expect(t, "inbox without a login", f.svc.NewClient("", nil).AuthorizeReply([]byte("_INBOX.a.1")) == nil, false)
}

func TestIsLiveDecidesWhetherAMessageIsStored(t *testing.T) {
	f := withTopics(t, "t", "rec subjects=s.*")
	for name, row := range map[string]struct {
		to       string
		hasReply bool
		dialect  Dialect
		want     any
	}{
		"topic":                      {to: "t", hasReply: true, want: false},
		"recorded subject":           {to: "s.a", want: false},
		"live subject":               {to: "live.a", want: true},
		"live subject with a key":    {to: "live.a#k", want: errcode.BadAddress},
		"new topic":                  {to: "n", want: false},
		"request":                    {to: "n", hasReply: true, want: true},
		"request with a partition":   {to: "n/0", hasReply: true, want: errcode.UnknownTopic},
		"may not create":             {to: "denied", want: false},
		"library may not create":     {to: "denied", dialect: Dialect{Library: true}, want: true},
		"recorder's name as subject": {to: "rec", dialect: Dialect{SubjectsOnly: true}, want: true},
	} {
		c := f.allow("all, deny create topic:denied")
		c.SetDialect(row.dialect)
		addr := f.address(row.to)
		route, err := c.Resolve(addr.Topic)
		f.must(err)
		expect(t, name, outcomeOf(route.IsLive(addr, row.hasReply)), row.want)
	}
}

func TestIsLiveLetsNoLibraryCreateATopicWithAutoCreateOwn(t *testing.T) {
	f := withTopics(t, "t")
	f.svc.Tune(Tuning{AutoCreate: true, AutoCreateOwn: true})
	for name, row := range map[string]struct {
		to        string
		isLibrary bool
		want      any
	}{
		"library, topic":              {to: "t#k", isLibrary: true, want: false},
		"library, new subject":        {to: "n", isLibrary: true, want: true},
		"library, new name and a key": {to: "n#k", isLibrary: true, want: errcode.UnknownTopic},
		"other client, new subject":   {to: "n", want: false},
	} {
		c := f.allow("all")
		c.SetDialect(Dialect{Library: row.isLibrary})
		addr := f.address(row.to)
		route, err := c.Resolve(addr.Topic)
		f.must(err)
		expect(t, name, outcomeOf(route.IsLive(addr, false)), row.want)
	}
}
