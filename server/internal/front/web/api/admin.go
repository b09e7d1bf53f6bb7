package api

import (
	"cmp"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"unicode"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// named is the answer to a change that has no other result.
type named struct {
	Name string `json:"name"`
}

// run carries out a request, and answers with its result.
func (c *call) run(r request.Admin) *errcode.Error {
	return c.answer(c.client.Administer(c.r.Context(), service.Call{Request: r}))
}

func (c *call) answer(result any, err *errcode.Error) *errcode.Error {
	if err != nil {
		return err
	}
	if name, ok := result.(request.Name); ok {
		result = named{name}
	}
	web.WriteJSON(c.w, http.StatusOK, result)
	return nil
}

// always returns the route of a request without parameters.
func always(r request.Admin) func(*call) *errcode.Error {
	return func(c *call) *errcode.Error { return c.run(r) }
}

func (c *call) topic() string { return c.r.PathValue("topic") }

// group leaves a name with control characters as it is, so that the service refuses it.
func (c *call) group() string {
	name := c.r.PathValue("group")
	if strings.ContainsFunc(name, unicode.IsControl) {
		return name
	}
	return request.GroupName(name, false)
}

func topicInfo(c *call) *errcode.Error {
	if err := c.gate.Service.CheckWords(c.topic()); err != nil {
		return err
	}
	return c.run(request.TopicInfo{Name: c.topic()})
}

func topicGroups(c *call) *errcode.Error { return c.run(request.TopicGroups{Name: c.topic()}) }

func compactTopic(c *call) *errcode.Error { return c.run(request.CompactTopic{Name: c.topic()}) }

func deleteTopic(c *call) *errcode.Error { return c.run(request.DeleteTopic{Name: c.topic()}) }

func groupInfo(c *call) *errcode.Error { return c.run(request.GroupInfo{Name: c.group()}) }

func groupLag(c *call) *errcode.Error { return c.run(request.GroupLag{Name: c.group()}) }

func deleteGroup(c *call) *errcode.Error {
	return c.run(request.DeleteGroup{Name: c.group(), Force: c.flag("force")})
}

func redrive(c *call) *errcode.Error {
	return c.run(request.Redrive{Name: c.group(), DryRun: c.flag("dry_run"), Expect: c.query.Get("expect")})
}

func listSchedules(c *call) *errcode.Error {
	from, err := request.ParseOptionalNumber("from", c.query.Get("from"))
	if err != nil {
		return err
	}
	return c.run(request.ListSchedules{Stream: c.topic(), From: record.Offset(from)})
}

func cancelSchedule(c *call) *errcode.Error {
	return c.run(request.CancelSchedule{Stream: c.topic(), Subject: c.r.PathValue("subject")})
}

func releaseTopic(c *call) *errcode.Error {
	return c.run(request.Release{Topic: c.r.PathValue("source")})
}

func attach(takesOver bool) func(*call) *errcode.Error {
	return func(c *call) *errcode.Error {
		var options []string
		if c.query.Has("as") {
			options = append(options, "as="+c.query.Get("as"))
		}
		r, err := request.ParseAttach(c.r.PathValue("source"), takesOver, options)
		if err != nil {
			return err
		}
		r.Force = c.flag("force")
		r.DiscardLocal = c.flag("discard_local")
		r.DryRun = c.flag("dry_run")
		return c.run(r)
	}
}

func listTransactions(c *call) *errcode.Error {
	return c.run(request.ListTransactions{All: c.flag("all")})
}

func transactionInfo(c *call) *errcode.Error {
	t, err := request.ParseTransaction(c.r.PathValue("id"), c.query.Get("serial"))
	if err != nil {
		return err
	}
	return c.run(request.TransactionInfo{Transaction: t})
}

func abortTransaction(c *call) *errcode.Error {
	t, err := request.ParseTransaction(c.r.PathValue("id"), c.query.Get("serial"))
	if err != nil {
		return err
	}
	return c.run(request.AbortTransaction{Transaction: t})
}

func createTopic(c *call) *errcode.Error {
	return create(c, request.ParseCreateTopic, `{"name":"orders","settings":{"partitions":3}}`)
}

func createGroup(c *call) *errcode.Error {
	return create(c, parseCreateGroup, `{"name":"billing","settings":{"start":"latest"}}`)
}

// parseCreateGroup refuses control characters first, because the parser escapes them in a name that is not ASCII.
func parseCreateGroup(name string, settings []string) (request.CreateGroup, *errcode.Error) {
	if err := request.CheckWords(name); err != nil && strings.ContainsFunc(name, unicode.IsControl) {
		return request.CreateGroup{}, err
	}
	return request.ParseCreateGroup(name, settings)
}

func alterTopic(c *call) *errcode.Error {
	return alter(c, c.topic(), request.ParseAlterTopic, `{"settings":{"retention.time":"1d"}}`)
}

func alterGroup(c *call) *errcode.Error {
	return alter(c, c.group(), request.ParseAlterGroup, `{"settings":{"start":"latest"}}`)
}

// parser makes a request from a name and from settings of the form key=value.
type parser[R request.Admin] func(name string, settings []string) (R, *errcode.Error)

func create[R request.Admin](c *call, parse parser[R], example string) *errcode.Error {
	var body struct {
		Name     string   `json:"name"`
		Settings settings `json:"settings"`
	}
	if err := c.decodeSettings(&body, example); err != nil {
		return err
	}
	if body.Name == "" {
		return errcode.New(errcode.BadArgs, "the body has no name", "send JSON such as "+example)
	}
	r, invalid := parse(body.Name, body.Settings)
	if invalid != nil {
		return cmp.Or(c.gate.Service.CheckWords(body.Name), c.gate.Service.CheckWords(request.Abridged(body.Settings)...), invalid)
	}
	if _, err := c.client.Administer(c.r.Context(), service.Call{Request: r}); err != nil {
		return err
	}
	c.w.Header().Set("Location", c.r.URL.Path+"/"+url.PathEscape(body.Name))
	web.WriteJSON(c.w, http.StatusCreated, named{body.Name})
	return nil
}

func alter[R request.Admin](c *call, name string, parse parser[R], example string) *errcode.Error {
	var body struct {
		Settings settings `json:"settings"`
	}
	if err := c.decodeSettings(&body, example); err != nil {
		return err
	}
	if len(body.Settings) == 0 {
		return errcode.New(errcode.BadArgs, "the body has no settings", "send JSON such as "+example)
	}
	r, invalid := parse(name, body.Settings)
	if err := cmp.Or(c.gate.Service.CheckWords(name), c.gate.Service.CheckWords(request.Abridged(body.Settings)...), invalid); err != nil {
		return err
	}
	return c.run(r)
}

// address returns the topic with the partition, and with the position in a parameter, if the request has them.
func (c *call) address(position string) (address.Address, *errcode.Error) {
	text := c.topic()
	if strings.ContainsAny(text, "/@#") {
		return address.Address{}, errcode.From(address.ValidTopic(text), errcode.BadName)
	}
	id, err := c.partition()
	if id != nil {
		text += "/" + strconv.Itoa(int(*id))
	}
	if c.query.Has(position) {
		text += "@" + strings.ReplaceAll(strings.TrimPrefix(c.query.Get(position), "@"), " ", "+") // the + of a time zone
	}
	at, invalid := request.ReadAddress([]byte(text), false)
	return at, cmp.Or(err, c.gate.Service.CheckWords(text), invalid)
}

func offsets(c *call) *errcode.Error {
	at, err := c.address("at")
	if err != nil {
		return err
	}
	return c.run(request.Offsets{At: at})
}

func trim(c *call) *errcode.Error {
	if !c.query.Has("partition") || !c.query.Has("before") {
		return errcode.New(errcode.BadArgs, "a trim needs a partition and a position", "add parameters such as ?partition=0&before=17")
	}
	to, err := c.address("before")
	if err != nil {
		return err
	}
	start, err := service.Do(c.r.Context(), c.client, request.TrimTopic{To: to})
	if err != nil {
		return err
	}
	web.WriteJSON(c.w, http.StatusOK, map[string]any{"topic": string(start.Topic), "partition": start.Partition, "log_start": start.Position.N})
	return nil
}

func seek(c *call) *errcode.Error {
	const example = `{"to":["orders@earliest","refunds/0@17"]} or {"from":"GROUP"}`
	var body struct {
		To   []string `json:"to"`
		From string   `json:"from"`
	}
	if err := c.decode(&body, example); err != nil {
		return err
	}
	if (body.From == "") == (len(body.To) == 0) {
		return errcode.New(errcode.BadArgs, "a seek needs either to or from", "send JSON such as "+example)
	}
	repeat, err := request.ParseRepeat(c.query.Get("repeat"))
	if err != nil {
		return err
	}
	r := request.Seek{Name: c.group(), DryRun: c.flag("dry_run"), Force: c.flag("force"), Repeat: repeat, Expect: c.query.Get("expect")}
	if body.From != "" {
		r.From = request.GroupName(body.From, false)
	}
	invalid := r.AddAddresses(body.To, "send JSON such as "+example)
	if err := cmp.Or(c.gate.Service.CheckWords(body.To...), invalid); err != nil {
		return err
	}
	return c.run(r)
}

// move returns the route of an action on the moves of replicas.
func move(action request.MoveAction) func(*call) *errcode.Error {
	return func(c *call) *errcode.Error {
		broker, err := c.broker()
		if err != nil {
			return err
		}
		return c.run(request.Move{Action: action, Broker: broker, DryRun: c.flag("dry_run"), FewerRacks: c.flag("fewer_racks")})
	}
}

func plugins(c *call) *errcode.Error {
	broker, err := c.broker()
	if err != nil {
		return err
	}
	return c.run(request.ListPlugins{Broker: broker})
}

// broker returns the broker in the path or the query, or request.AnyBroker.
func (c *call) broker() (int32, *errcode.Error) {
	if c.query.Has("broker") {
		return request.ParseBroker(c.query.Get("broker"))
	}
	if text := c.r.PathValue("broker"); text != "" {
		return request.ParseBroker(text)
	}
	return request.AnyBroker, nil
}
