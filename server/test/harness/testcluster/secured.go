package testcluster

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/nats-io/nkeys"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// Methods are the ways to log in. A Secured cluster has a user with each of these names.
var Methods = []string{"password", "token", "nkey", "certificate"}

// Secured is a cluster of three brokers that require TLS and a login. The users in Methods may produce to and consume
// from its topic orders, which has one partition with three replicas. The administrator root has the same password.
type Secured struct {
	*Cluster
	Leader *Broker // of the topic
	CA     *testcert.CA

	Password, Token, Seed string
	Certificate           testcert.Cert
}

// StartSecured starts a Secured cluster, and returns when every broker knows the users and their rules.
func StartSecured(t testing.TB) *Secured {
	t.Helper()
	s := &Secured{CA: testcert.NewCA(t), Password: `p@ss:+%, "wörd"`}
	s.Certificate = s.CA.Client(t, "client.example.com")
	env := append(s.CA.Env(s.CA.Server(t)), "TRUNKLINE_STORAGE_RESERVE=1MiB")
	s.Cluster = Start(t, Options{Direct: true, WebSocket: true, Session: 4 * time.Second, LagMax: 4 * time.Second, Env: env, TLS: s.CA.Config()})
	s.CreateTopic("orders", "partitions=1 replicas=3")
	// retry repeats a step as root until it succeeds. Without users the server ignores the login.
	retry := func(at *Broker, what string, step func(context.Context, *trunkline.Client) (bool, error)) {
		t.Helper()
		harness.Eventually(t, what, func() (done bool) {
			ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
			defer cancel()
			c, err := trunkline.Dial(ctx, at.Address, trunkline.WithCAFile(s.CA.File), trunkline.WithPassword("root", s.Password))
			if err == nil {
				defer c.Close()
				done, err = step(ctx, c)
			}
			if err != nil {
				t.Logf("%s: %v", what, err)
			}
			return done && err == nil
		})
	}
	retry(s.Brokers[0], "the users are added", s.addUsers)
	for _, b := range s.Brokers {
		retry(b, "a broker has the last rule", func(ctx context.Context, c *trunkline.Client) (bool, error) {
			rules, err := c.Rules(ctx, "")
			return len(rules) == 2*len(Methods), err
		})
		retry(b, "a broker knows the leader", func(ctx context.Context, c *trunkline.Client) (bool, error) {
			topic, err := c.TopicInfo(ctx, "orders")
			if err == nil && strconv.Itoa(int(topic.Partitions[0].Leader)) == string(c.Info().Trunkline.Broker) || s.Leader == nil {
				s.Leader = b
			}
			return true, err
		})
	}
	return s
}

// addUsers adds the missing users and rules.
func (s *Secured) addUsers(ctx context.Context, c *trunkline.Client) (bool, error) {
	users, err := c.Users(ctx)
	if err != nil {
		return false, err
	}
	if len(users) == 0 { // the next connection has the login
		_, _, err = c.AddUser(ctx, "root", trunkline.UserAdmin(true), trunkline.UserPassword(s.Password))
		return false, err
	}
	key, _ := nkeys.CreateUser() // these fail only without randomness
	seed, _ := key.Seed()
	public, _ := key.PublicKey()
	s.Seed = string(seed)
	logins := []trunkline.UserOption{
		trunkline.UserPassword(s.Password), trunkline.UserToken(true),
		trunkline.UserNKey(public), trunkline.UserCertificate("client.example.com"),
	}
	for i, name := range Methods {
		set := c.AddUser
		if slices.ContainsFunc(users, func(u trunkline.User) bool { return u.Name == name }) {
			set = c.AlterUser
		}
		_, token, err := set(ctx, name, logins[i])
		if err == nil {
			err = c.AddRule(ctx, trunkline.Rule{User: name, Action: "produce,consume", Resource: "topic:orders"})
		}
		if err != nil {
			return false, err
		}
		if token != "" {
			s.Token = token
		}
	}
	return true, nil
}
