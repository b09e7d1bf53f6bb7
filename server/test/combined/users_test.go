package combined

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// rights are what the manual allows a user with certain rules.
type rights int

const (
	mayProduce rights = 1 << iota
	mayConsume
	mayAlter
	mayDelete
	mayAdminister
)

// user is a user with its rules.
type user struct {
	name     string
	rules    []string // arguments of ACL ADD
	rights   rights
	confined bool   // it has its rights only for the first topic
	ownKey   string // it may also publish to the subjects that end in this token
	signsOn  bool   // it logs in with the token of an identity provider
}

const (
	allActions     = "produce,consume,create,alter,delete"
	anyTransaction = "produce transaction:>"
)

var (
	admin    = &user{name: "admin", rights: mayProduce | mayConsume | mayAlter | mayDelete | mayAdminister}
	operator = &user{
		name: "operator", rights: mayProduce | mayConsume | mayAlter | mayDelete,
		rules: []string{allActions + " topic:>", allActions + " group:>", anyTransaction},
	}
)

var users = []*user{
	admin,
	operator,
	{name: "app", rights: mayProduce | mayConsume, rules: []string{"produce,consume topic:>", "create,consume group:>", anyTransaction}},
	{
		name: "auditor", rights: mayConsume, confined: true,
		rules: []string{"produce,consume topic:t1>", "consume topic:KV_t1", "produce topic:> deny=true", "consume group:>", anyTransaction},
	},
	{
		name: "streams@shop", rights: mayProduce | mayConsume,
		rules: []string{
			"kafka:read,kafka:write,kafka:describe-configs topic:t>", "produce,consume topic:s>", "produce,consume topic:KV_>", "produce,consume topic:$K>",
			"kafka:all topic:t0> deny=true", "create,kafka:read group:>", "kafka:write transaction:>",
		},
	},
	{
		name: "workload", rights: mayProduce | mayConsume, signsOn: true,
		rules: []string{"produce,consume topic:>", "create,consume group:>", anyTransaction},
	},
	{name: "sensor", ownKey: "a", rules: []string{"produce topic:*.a", "produce topic:$KV.*.a"}},
}

// provider is the auth plugin of all clusters. Its only token outlasts a scenario.
type provider struct{}

const workloadToken, issuer = "workload-token", "https://login.example.com"

func (provider) Authenticate(_ context.Context, c auth.Credentials) (auth.Identity, error) {
	if c.Secret != workloadToken {
		return auth.Identity{}, auth.Reject("the token is unknown")
	}
	return auth.Identity{Provider: "corp", Issuer: issuer, Subject: "pod 1", Groups: []string{"workloads"}, Expiry: time.Now().Add(24 * time.Hour)}, nil
}

func (provider) Providers(context.Context, bool) ([]auth.Provider, error) {
	return []auth.Provider{{Name: "corp", Issuer: issuer}}, nil
}

// addUser gives the user a token, because a password would be hashed for each connection.
func (w *world) addUser(u *user) {
	w.insist(w.topics[0], "add a user", func(c *call) error {
		if u.signsOn {
			w.tokens[u] = workloadToken
			return c.query("USER ADD "+u.name+" identity=corp:group=workloads", new(any))
		}
		var added struct {
			Token string `json:"new_token"`
		}
		err := c.query(fmt.Sprintf("USER ADD %s admin=%t token=true", u.name, u.rights&mayAdminister != 0), &added)
		w.tokens[u] = added.Token
		return err
	})
	for _, rule := range u.rules {
		w.insist(w.topics[0], "add a rule", func(c *call) error { return c.command("ACL ADD %s %s", u.name, rule) })
	}
	w.rights[u] = u.rights
}

func (c *call) may(r rights) bool {
	return c.rights[c.user]&r == r && (!c.user.confined || c.topic == c.topics[0])
}

// isAllowed reports whether the user has the permissions for the step.
func (c *call) isAllowed() bool {
	toOwnSubject := c.action.writer != nil && c.action.writer.bySubject && c.topic.kind.subjects && c.key == c.user.ownKey
	return toOwnSubject && c.action.needs == mayProduce || c.may(c.action.needs)
}

// changeRules takes the operator's rule for topics away, or gives it back.
func changeRules(c *call) error {
	if c.tokens[operator] == "" {
		return errNothingToDo
	}
	subscriber := &call{world: c.world, step: c.step}
	subscriber.user = operator
	defer subscriber.close()
	isSubscribed := subscriber.command("SUB %s@latest 1", c.topic.name) == nil
	verb := "DELETE"
	c.upsets++
	c.rights[operator] ^= operator.rights
	if c.rights[operator] != 0 {
		verb = "ADD"
	}
	c.insist(c.topic, "change a rule", func(c *call) error {
		return ignore(c.command("ACL %s %s %s", verb, operator.name, operator.rules[0]), "BAD_ARGS") // it is deleted already
	})
	c.awaitFault()
	if c.doubtful || !c.onlyDisksFail() {
		c.settle() // a broker that is cut off keeps its rules, and a request in flight may meet either
	}
	pause(time.Second)
	if isSubscribed && subscriber.command("HELP PING") == nil { // it returns the error that has ended the subscription
		c.report(c.topic, model.Violation{Symptom: model.Unauthorised, Detail: "a subscription has outlasted its permission"})
	}
	return nil
}
