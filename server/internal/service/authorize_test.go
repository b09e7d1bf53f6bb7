package service

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
)

// expectNeeds checks that a call is refused if any one of the rules is denied, and that the rules together suffice.
func (f fixture) expectNeeds(name, rules string, call func(*Client) *errcode.Error) {
	f.Helper()
	for rule := range strings.SplitSeq(rules, ", ") {
		expectCode(f.T, name+" without "+rule, call(f.allow("all, deny "+rule)), errcode.NotAllowed)
	}
	if err := call(f.allow(rules)); err != nil && err.Code == errcode.NotAllowed {
		f.Errorf("%s with %s: got %v, want no refusal", name, rules, err)
	}
}

func TestHandlersCheckThePermissionsThatDependOnData(t *testing.T) {
	f := withTopics(t, "t", "rec subjects=s.*", "brief retention.time=1m")
	f.must(f.do(f.local, request.CreateGroup{Name: "t:q", Set: group.QueueSettings()}))
	f.commit("g", "t", 0)
	f.commit("from", "t", 0)
	letters := func(topic string) request.Admin {
		return request.AlterGroup{Name: "t:q", Settings: request.Settings{{Key: "dead_letter", Value: topic}}}
	}
	withLetters := group.QueueSettings()
	withLetters.Records.DeadLetter = "d"
	id := request.Transaction{Name: "x"}
	export := bridging.Change{Flow: bridging.Flow{Export: new(bridging.Export)}}
	for _, row := range []struct {
		name    string
		request request.Admin
		needs   string
	}{
		{"show a topic", request.TopicInfo{Name: "t"}, "describe topic:t"},
		{"offsets", request.Offsets{At: *f.address("t")}, "describe topic:t"},
		{"offsets of a subject", request.Offsets{At: *f.address("s.a@0")}, "describe topic:s.a, describe topic:rec"},
		{"record subjects", f.creation("n subjects=n.*"), "create topic:n, consume topic:n.*"},
		{"adopt", request.CreateTopic{Name: "t", Adopt: true, Set: setting.Defaults()}, "create topic:t, alter cluster"},
		{"release", request.Release{Topic: "t"}, "alter cluster, alter topic:t"},
		{"elect", request.Elect{Election: address.Election{Topic: "t"}}, "alter cluster, alter topic:t"},
		{"list schedules", request.ListSchedules{Stream: "rec"}, "consume topic:rec"},
		{"cancel a schedule", request.CancelSchedule{Stream: "rec", Subject: "s.a"}, "produce topic:s.a"},
		{"create a queue", request.CreateGroup{Name: "t:r", Set: group.QueueSettings()}, "create group:t:r, consume topic:t"},
		{"create with dead letters", request.CreateGroup{Name: "t:s", Set: withLetters}, "create group:t:s, consume topic:t, produce topic:d, create topic:d"},
		{"alter a queue", request.AlterGroup{Name: "t:q"}, "alter group:t:q, consume topic:t"},
		{"dead letters in a new topic", letters("e"), "alter group:t:q, consume topic:t, produce topic:e, create topic:e"},
		{"dead letters in a recorder", letters("rec"), "alter group:t:q, consume topic:t, produce topic:rec, produce topic:s.*"},
		{"dead letters that expire early", letters("brief"), "alter group:t:q, consume topic:t, produce topic:brief, alter topic:brief"},
		{"redrive", request.Redrive{Name: "t:q"}, "alter group:t:q, consume topic:t"},
		{"seek", request.Seek{Name: "g", To: []address.Address{*f.address("t@0")}}, "alter group:g, consume topic:t"},
		{"copy offsets", request.Seek{Name: "g", From: "from"}, "alter group:g, describe group:from, consume topic:t"},
		{"delete positions", request.DeletePositions{Name: "g", Topic: "t"}, "alter group:g, consume topic:t"},
		{"delete offsets", DeleteOffsets{Name: "g"}, "alter group:g"},
		{"delete a Kafka group", DeleteKafkaGroup{Name: "g"}, "delete group:g"},
		{"show a transaction", request.TransactionInfo{Transaction: id}, "describe transaction:x"},
		{"abort a transaction", request.AbortTransaction{Transaction: id}, "produce transaction:x"},
		{"read a flow", request.FlowState{Topic: "t"}, "describe topic:t"},
		{"store an import", request.StoreFlow{Topic: "t"}, "produce topic:t"},
		{"store an export", request.StoreFlow{Topic: "t", Change: export}, "consume topic:t"},
		{"list ACLs", ReadUsers{OnlyACLs: true}, "describe cluster"},
	} {
		f.expectNeeds(row.name, row.needs, func(c *Client) *errcode.Error { return f.do(c, row.request) })
	}
}

func TestRequestsForRecordsCheckTheirPermissions(t *testing.T) {
	f := withTopics(t, "t", "rec subjects=s.*")
	ctx := t.Context()
	for name, row := range map[string]struct {
		needs string
		call  func(*Client) *errcode.Error
	}{
		"publish":                {"produce topic:t", func(c *Client) *errcode.Error { return f.tryPublish(c, "t", "").Err }},
		"publish to a subject":   {"produce topic:s.a", func(c *Client) *errcode.Error { return f.tryPublish(c, "s.a", "").Err }},
		"publish to a recorder":  {"produce topic:rec, produce topic:s.*", func(c *Client) *errcode.Error { return f.tryPublish(c, "rec", "").Err }},
		"publish to a new topic": {"produce topic:n, create topic:n", func(c *Client) *errcode.Error { return f.tryPublish(c, "n", "").Err }},
		"hold a batch":           {"produce topic:t", func(c *Client) *errcode.Error { return c.HoldBatch(&request.Produce{Topic: []byte("t")}) }},
		"locate": {"produce topic:t", func(c *Client) *errcode.Error {
			return errorOf(c.LocateKeys(ctx, &request.Locate{Topic: []byte("t")}))
		}},
		"read":                 {"consume topic:t", func(c *Client) *errcode.Error { return errorOf(c.Read(ctx, f.address("t"), 0)) }},
		"read a subject":       {"consume topic:s.a, consume topic:rec", func(c *Client) *errcode.Error { return errorOf(c.Read(ctx, f.address("s.a"), 0)) }},
		"fetch":                {"consume topic:t", func(c *Client) *errcode.Error { return fetchFault(c.Fetch(fetchAt("t", 0), 0)) }},
		"layout":               {"describe topic:t", func(c *Client) *errcode.Error { return errorOf(c.Layout(ctx, "t", false)) }},
		"history":              {"describe topic:t", func(c *Client) *errcode.Error { return errorOf(c.Monitor().History(ctx, Topic("t"))) }},
		"plugins":              {"describe cluster", func(c *Client) *errcode.Error { return errorOf(c.Monitor().PluginStates()) }},
		"subscribe":            {"consume topic:t", func(c *Client) *errcode.Error { return errorOf(f.subscribe(c, "t", "")) }},
		"replay a subject":     {"consume topic:s.a, consume topic:rec", func(c *Client) *errcode.Error { return errorOf(f.subscribe(c, "s.a@0", "")) }},
		"subscribe in a queue": {"consume topic:t, consume group:t:q", func(c *Client) *errcode.Error { return errorOf(f.subscribe(c, "t", "q")) }},
		"lead a recorder": {"produce topic:rec, produce topic:s.*", func(c *Client) *errcode.Error {
			return errorOf(c.Lead(ctx, Produce, At{"rec", 0, AnyEpoch}))
		}},
		"add a recorder to a transaction": {"produce topic:rec, produce topic:s.*", func(c *Client) *errcode.Error {
			return errorOf(c.producible(group.Partition{Topic: "rec"}))
		}},
	} {
		f.expectNeeds(name, row.needs, row.call)
	}
}

func TestRequestsOfMembersAndTransactionsAreRefusedWithoutAPermission(t *testing.T) {
	f := withTopics(t, "t")
	f.must(f.do(f.local, request.CreateGroup{Name: "t:q", Set: group.QueueSettings()}))
	ctx := t.Context()
	check := func(denied string, results map[string]*errcode.Error) {
		for name, err := range results {
			expectCode(t, name+" without "+denied, err, errcode.NotAllowed)
		}
	}
	for _, denied := range []string{"consume topic:t", "consume group:>"} {
		c := f.allow("all, deny " + denied)
		ack := []byte("$JS.ACK.t.q.1.1.1.1.0")
		join := func(name, pattern string) *errcode.Error {
			_, _, err := c.Join(ctx, request.Join{Group: name, Patterns: []string{pattern}}, answer.Client{}, nil)
			return err
		}
		check(denied, map[string]*errcode.Error{
			"Join":                     join("g", "t"),
			"Join with a queue's name": join("t:new", "u"),
			"JoinQueue":                errorOf(c.JoinQueue(ctx, QueueRequest{Pattern: "t", Queue: "q"}, nil)),
			"AuthorizeAck":             c.AuthorizeAck(ack),
			"AuthorizeAck again":       c.AuthorizeAck(ack),
			"StartAcks":                c.StartAcks(ctx, ack, &Ack{Of: jetstream.Delivery{Stream: "t", Group: "t:q"}}),
			"JoinGroup":                errorOf(c.JoinGroup(ctx, "t:q", classicgroup.Join{})),
			"SyncGroup":                errorOf(c.SyncGroup(ctx, "t:q", classicgroup.Sync{})),
			"Heartbeat":                errorOf(c.Heartbeat(ctx, "t:q", classicgroup.Identity{}, 1)),
			"LeaveGroup":               errorOf(c.LeaveGroup(ctx, "t:q", nil)),
			"CommitOffsets":            errorOf(c.CommitOffsets(ctx, "t:q", classicgroup.Identity{}, -1, nil)),
			"ConsumerHeartbeat":        errorOf(c.ConsumerHeartbeat(ctx, "t:q", Heartbeat{})),
		})
	}
	c := f.allow("produce transaction:own")
	check("a rule", map[string]*errcode.Error{
		"FindCoordinator":            errorOf(c.FindCoordinator(ctx, "g")),
		"FetchOffsets":               errorOf(c.FetchOffsets(ctx, "g", nil)),
		"CheckMember":                errorOf(c.CheckMember(ctx, "g", "m", 1)),
		"DescribeKafkaGroup":         errorOf(c.DescribeKafkaGroup(ctx, "g")),
		"DescribeConsumerGroup":      errorOf(c.DescribeConsumerGroup(ctx, "g")),
		"FindTransactionCoordinator": errorOf(c.FindTransactionCoordinator(ctx, "x")),
		"DescribeKafkaTransaction":   errorOf(c.DescribeKafkaTransaction(ctx, "x")),
		"AddGroupToTransaction":      c.AddGroupToTransaction(ctx, KafkaTransaction{Name: "own"}, "g"),
	})
	c = f.allow("all, deny produce transaction:x")
	by := KafkaTransaction{Name: "x"}
	check("produce transaction:x", map[string]*errcode.Error{
		"InitTransactions":           errorOf(c.InitTransactions(ctx, by, time.Minute)),
		"AddPartitionsToTransaction": errorOf(c.AddPartitionsToTransaction(ctx, by, nil)),
		"CommitOffsetsInTransaction": errorOf(c.CommitOffsetsInTransaction(ctx, by, OffsetCommit{Group: "g"}, false)),
		"EndTransaction":             errorOf(c.EndTransaction(ctx, by, true, false)),
	})
}

func TestResponsesOmitNamesThatTheUserMayNotDescribe(t *testing.T) {
	f := withTopics(t, "t", "secret subjects=s.*", "KV_secret subjects=$KV.secret.>")
	f.commit("g", "secret", 0)
	f.commit("secret", "t", 0)
	f.openTransaction("secret", "t")
	f.openTransaction("x", "secret")
	ctx := t.Context()
	text := func(v any, err *errcode.Error) string { return fmt.Sprintf("%+v %v", v, err) }
	for rules, want := range map[string]bool{
		"describe topic:>, describe group:>, describe transaction:>": true,
		"describe topic:t, describe group:g, describe transaction:x": false,
	} {
		c := f.allow(rules + ", describe cluster, consume topic:s.*, create topic:n")
		responses := map[string]string{
			"TopicNames":            text(c.TopicNames(), nil),
			"TopicName":             text(c.TopicName(f.svc.StreamTopic("secret").Meta.ID)),
			"Read":                  text(c.Read(ctx, f.address("s.a"), 0)),
			"FetchOffsets":          text(c.FetchOffsets(ctx, "g", nil)),
			"ListKafkaGroups":       text(c.ListKafkaGroups(ctx)),
			"ListKafkaTransactions": text(c.ListKafkaTransactions(ctx)),
			"Activity":              text(c.Monitor().Activity(ctx)),
			"GroupsOf":              text(c.Monitor().GroupsOf(ctx, "t")),
		}
		for _, r := range []request.Admin{
			request.ListTopics{}, request.Metadata{}, request.ListBuckets{}, request.ListGroups{}, request.ListTransactions{}, DescribeLogDir{},
			request.GroupLag{Name: "g"}, request.Committed{Name: "g"}, request.TopicGroups{Name: "t"}, request.TopicInfo{Name: "s.a"},
			request.TransactionInfo{Transaction: request.Transaction{Name: "x"}}, f.creation("n subjects=s.a"),
		} {
			responses[fmt.Sprintf("%T", r)] = text(c.Administer(ctx, Call{Request: r}))
		}
		for name, response := range responses {
			expect(t, name+" shows the name in "+response, strings.Contains(response, "secret"), want)
		}
	}
}

func TestConcealSettingsLeavesOnlyTheLayout(t *testing.T) {
	for rules, want := range map[string]string{"describe topic:t": "map[partitions:1 sync:batch]", "kafka:read topic:t": "map[partitions:1]"} {
		a := topicAdmin{&withoutTopics(t).allow(rules).Caller}
		expect(t, rules, a.concealSettings(answer.Topic{Name: "t", Settings: map[string]any{"partitions": 1, "sync": "batch"}}).Settings, want)
	}
}

func TestResponsesShowANameOnlyWithARuleForItsKind(t *testing.T) {
	f := withTopics(t, "t", "secret")
	f.commit("g", "secret", 0)
	f.commit("secret", "t", 0)
	f.openTransaction("secret", "t")
	f.openTransaction("x", "secret")
	ctx := t.Context()
	f.must(f.local.AddGroupToTransaction(ctx, f.openTransaction("y", "t"), "secret"))
	text := func(v any, err *errcode.Error) string { return fmt.Sprintf("%+v %v", v, err) }
	for _, allowed := range []string{"topic:secret", "group:secret", "transaction:secret", "cluster"} {
		c := f.allow("describe topic:t, describe group:g, describe transaction:x, describe transaction:y, describe " + allowed)
		ask := func(r request.Admin) string { return text(c.Administer(ctx, Call{Request: r})) }
		for needed, responses := range map[string]map[string]string{
			"topic:secret": {
				"TopicNames":      text(c.TopicNames(), nil),
				"TopicName":       text(c.TopicName(f.svc.StreamTopic("secret").Meta.ID)),
				"FetchOffsets":    text(c.FetchOffsets(ctx, "g", nil)),
				"OwnActivity":     text(c.Monitor().OwnActivity(), nil),
				"ListTopics":      ask(request.ListTopics{}),
				"Metadata":        ask(request.Metadata{}),
				"GroupLag":        ask(request.GroupLag{Name: "g"}),
				"Committed":       ask(request.Committed{Name: "g"}),
				"TransactionInfo": ask(request.TransactionInfo{Transaction: request.Transaction{Name: "x"}}),
			},
			"group:secret": {
				"ListKafkaGroups": text(c.ListKafkaGroups(ctx)),
				"GroupsOf":        text(c.Monitor().GroupsOf(ctx, "t")),
				"TopicGroups":     ask(request.TopicGroups{Name: "t"}),
				"TransactionInfo": ask(request.TransactionInfo{Transaction: request.Transaction{Name: "y"}}),
			},
		} {
			for name, response := range responses {
				expect(t, name+" with "+allowed+": "+response, strings.Contains(response, "secret"), allowed == needed)
			}
		}
		expect(t, "ListGroups with "+allowed, strings.Contains(ask(request.ListGroups{}), "Name:secret"), allowed == "group:secret")
	}
}

func TestChecksWithoutARefusalAcceptNoNeighbouringRule(t *testing.T) {
	f := withTopics(t, "n")
	f.openTransaction("n", "n")
	ctx := t.Context()
	for _, action := range []string{"describe", "produce", "consume", "create", "alter", "delete"} {
		for _, on := range []string{"topic:n", "group:n", "transaction:n", "cluster"} {
			rule := action + " " + on
			c := f.allow(rule)
			kafka, err := c.ListKafkaTransactions(ctx)
			f.must(err)
			native, err := Do(ctx, c, request.ListTransactions{})
			f.must(err)
			open, _ := c.Monitor().OwnTransactions(ctx)
			activity := c.Monitor().describableActivity(answer.Activity{
				Brokers: []answer.BrokerActivity{{ID: 1}}, Replicas: []answer.ReplicaLag{{Topic: "n"}},
			})
			delay := transactionAdmin{&c.Caller}.describeTransaction(&TransactionInfo{Delay: "offline"}, 0).Error
			mirror := answer.Mirror{Topics: []answer.MirrorTopic{{Name: "n"}}}
			mirrorAdmin{&c.Caller}.conceal(&mirror)
			for name, row := range map[string]struct{ got, want bool }{
				"ListKafkaTransactions": {len(kafka) == 1, on == "transaction:n"},
				"ListTransactions":      {len(native.Transactions) == 1, on == "transaction:n"},
				"OwnTransactions":       {open == 1, on == "cluster"},
				"cause of a delay":      {delay != "", on == "cluster"},
				"brokers":               {len(activity.Brokers) == 1, on == "cluster"},
				"lagging replicas":      {len(activity.Replicas) == 1, on == "cluster" || on == "topic:n"},
				"mirrored topics":       {len(mirror.Topics) == 1, on == "topic:n"},
				"HasTopic":              {c.HasTopic([]byte("n")), on == "topic:n"},
				"SettingsOf":            {c.SettingsOf("n").MessageBytes > 0, on == "topic:n"},
				"MayWrite":              {c.MayWrite("n"), rule == "produce topic:n"},
				"MayAbort":              {c.MayAbort("n", "alice"), rule == "produce transaction:n"},
				"MayCancel by stream":   {c.MayCancel("n", "other"), rule == "delete topic:n"},
				"MayCancel by subject":  {c.MayCancel("other", "n"), rule == "produce topic:n"},
				"reader of letters":     {groupAdmin{&c.Caller}.mayReadLetters("bob", "n"), rule == "consume topic:n"},
				"owner of letters":      {groupAdmin{&f.svc.NewClient("bob", nil).Caller}.mayReadLetters("alice", "n"), rule == "consume topic:n"},
			} {
				expect(t, name+" with "+rule, row.got, row.want)
			}
		}
	}
}
